// A chart of one metric, with a line per member.

import { clock, h, svg } from "./dom.js";

const HEIGHT = 100;

// A null in a line's `numbers` is a gap. `marks` are labeled times.
export function chart({ title, lines, at, marks, write, limit }) {
	const numbers = lines.flatMap((line) => line.numbers).filter((number) => number != null);
	const now = h("b");
	const when = h("span");
	const head = h("figcaption", h("span", title), when, now);
	if (!numbers.length) return h("figure.chart", head, h("p.note", "No data yet."));
	const top = Math.max(...numbers) * 1.15 || 1;
	const last = Math.max(at.at(-1), at[0] + 60);
	const x = (time) => (100 * (time - at[0])) / (last - at[0]);
	const y = (number) => HEIGHT - (HEIGHT * number) / top;
	const paths = lines.map(({ numbers, leads }) => {
		let pen = "M";
		const steps = numbers.map((number, index) => {
			if (number == null) return (pen = "M"), "";
			const step = `${pen}${x(at[index]).toFixed(2)} ${y(number).toFixed(1)}`;
			pen = "L";
			return step;
		});
		return svg(leads ? "path.lead" : "path", { d: steps.join("") });
	});
	const elections = marks
		.filter((mark) => mark.at >= at[0])
		.map((mark) => svg("line.mark", { x1: x(mark.at), x2: x(mark.at), y1: 0, y2: HEIGHT }, svg("title", mark.title)));
	const pointer = svg("line.pointer", { y1: 0, y2: HEIGHT });
	const picture = svg("svg", { viewBox: `0 0 100 ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": title }, elections, paths.sort((path) => (path.matches(".lead") ? 1 : -1)), pointer);
	const showValue = (index) => {
		const highest = lines.filter((line) => line.numbers[index] != null).sort((one, other) => other.numbers[index] - one.numbers[index])[0];
		now.textContent = highest ? write(highest.numbers[index]) : "–";
		const ago = index < at.length - 1 && highest;
		when.textContent = ago ? `${clock(at[index])}${lines.length > 1 ? `, ${highest.name}` : ""}` : limit ?? "";
	};
	showValue(at.length - 1);
	picture.addEventListener("pointermove", (event) => {
		const box = picture.getBoundingClientRect();
		const time = at[0] + ((event.clientX - box.left) / box.width) * (last - at[0]);
		const index = at.reduce((best, each, index) => (Math.abs(each - time) < Math.abs(at[best] - time) ? index : best), 0);
		for (const end of ["x1", "x2"]) pointer.setAttribute(end, x(at[index]));
		showValue(index);
	});
	picture.addEventListener("pointerleave", () => showValue(at.length - 1));
	return h("figure.chart", head, picture);
}
