// A chart of one metric, with a line per member.

import { clock, facts, h, svg, tinted } from "./dom.js";

// A null in a line's `numbers` is a gap. `file` is an optional dotted line. `marks` are labeled times.
export function chart({ title, lines, at, marks, write, quota }) {
	const numbers = lines.flatMap((line) => [...line.numbers, ...(line.file ?? [])]).filter((number) => number != null);
	const latest = lines.map((line) => line.numbers.at(-1)).filter((number) => number != null);
	const head = h("figcaption", title, h("b", latest.length ? write(Math.max(...latest)) : "–"));
	if (!numbers.length) return h("figure.chart", head, h("p.note", "No data yet."));
	const top = Math.max(...numbers, quota ?? 0) * 1.1 || 1;
	const span = Math.max(at.at(-1) - at[0], 60);
	const x = (time) => (100 * (time - at[0])) / span;
	const y = (number) => 100 - (100 * number) / top;
	const path = (tag, numbers, place) => {
		const steps = numbers.map((number, index) =>
			number == null
				? ""
				: `${numbers[index - 1] == null ? "M" : "L"}${x(at[index]).toFixed(2)} ${y(number).toFixed(1)}h0`,
		);
		return tinted(svg(tag, { d: steps.join("") }), place);
	};
	const across = (tag, number) => svg(tag, { x2: "100%", y1: `${y(number)}%`, y2: `${y(number)}%` });
	const elections = marks.filter((mark) => mark.at >= at[0]);
	const pointer = svg("line.pointer", { y2: "100%" });
	const tip = h("div.tip");
	const pointermove = ({ clientX }) => {
		const box = picture.getBoundingClientRect();
		const time = at[0] + ((clientX - box.left) / box.width) * span;
		const index = at.reduce(
			(best, each, index) => (Math.abs(each - time) < Math.abs(at[best] - time) ? index : best),
			0,
		);
		for (const end of ["x1", "x2"]) pointer.setAttribute(end, `${x(at[index])}%`);
		tip.classList.toggle("left", x(at[index]) > 50);
		tip.replaceChildren(
			clock(at[index]),
			...lines.map(({ name, numbers }, place) =>
				h("div", tinted(h("i"), place), `${name}: ${numbers[index] == null ? "–" : write(numbers[index])}`),
			),
		);
	};
	const picture = svg(
		"svg",
		{ role: "img", "aria-label": title, pointermove, pointerdown: pointermove },
		ticks(top).map((number) => [
			across("line", number),
			svg("text.y", { x: -6, y: `${y(number)}%`, dy: 4 }, write(number)),
		]),
		["start", "middle", "end"].map((anchor, half) =>
			svg(
				"text.x",
				{ x: `${50 * half}%`, y: "100%", dy: 16, "text-anchor": anchor },
				clock(at[0] + (span * half) / 2),
			),
		),
		quota && across("line.quota", quota),
		elections.map((mark) =>
			svg("line.mark", { x1: `${x(mark.at)}%`, x2: `${x(mark.at)}%`, y2: "100%" }, svg("title", mark.title)),
		),
		svg(
			"svg",
			{ viewBox: "0 0 100 100", preserveAspectRatio: "none" },
			lines.map((line, place) => [
				path("path", line.numbers, place),
				line.file && path("path.file", line.file, place),
			]),
		),
		pointer,
	);
	const legend = facts(
		...lines.map(({ name }, place) => [tinted(h("i"), place), name]),
		lines[0].file && [h("i.file"), "file size"],
		quota && [h("i.quota"), `quota ${write(quota)}`],
		elections.length && [h("i.mark"), "election"],
	);
	return h("figure.chart", head, h("div.plot", picture, tip), legend);
}

// Multiples of 1, 2 or 5 times a power of ten.
function ticks(top) {
	const unit = 10 ** Math.floor(Math.log10(top / 4));
	const step = unit * [1, 2, 5, 10].find((times) => top / (unit * times) < 5);
	return Array.from({ length: top / step + 1 }, (_, index) => index * step);
}
