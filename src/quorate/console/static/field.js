// A text area that keeps each line's end. A plain one turns CRLF and CR into LF.

import { h } from "./dom.js";

const END = /\r\n?|\n/g;
const endsOf = (text) => text.match(END) ?? [];
const plain = (text) => text.replace(END, "\n");

// Return the element, and a function that returns its exact text.
export function valueField(text) {
	let ends = endsOf(text); // one for each line feed in `shown`
	let shown = plain(text);
	let inserted = ""; // the exact text that the next input event inserts, if the browser has told it
	let copied = "";
	const states = [{ length: shown.length, ends }]; // for undo and redo
	let present = 0;

	const exact = (from = 0, to = shown.length) => {
		let line = endsOf(shown.slice(0, from)).length;
		return shown.slice(from, to).replaceAll("\n", () => ends[line++]);
	};

	// Find the part that has changed, which ends at the caret, and replace its line ends.
	const update = () => {
		const now = field.value;
		const most = Math.min(now.length, shown.length);
		const caret = field.selectionEnd;
		const known = inserted && now.slice(0, caret).endsWith(plain(inserted));
		let kept = 0;
		let start = 0;
		while (kept < Math.min(most, now.length - caret) && now.at(-kept - 1) === shown.at(-kept - 1)) kept += 1;
		const latest = known ? caret - plain(inserted).length : most - kept;
		while (start < latest && now[start] === shown[start]) start += 1;
		const line = endsOf(now.slice(0, start)).length;
		// A typed line break is like the one after it, or else the last one.
		const typed = ends[line] ?? ends.at(-1) ?? states[0].ends[0] ?? "\n";
		const added = known ? endsOf(inserted) : endsOf(now.slice(start, now.length - kept)).fill(typed);
		const rest = ends.length - endsOf(now.slice(now.length - kept)).length;
		if (added.length || rest > line) ends = [...ends.slice(0, line), ...added, ...ends.slice(rest)];
		shown = now;
		states.splice(++present, Infinity, { length: now.length, ends });
	};

	// The browser undoes several inputs at once, so look for the nearest state that fits its text.
	const travel = (step) => {
		const [length, lines] = [field.value.length, endsOf(field.value).length];
		let at = document.queryCommandEnabled("undo") ? present + step : 0;
		while (states[at] && (states[at].length !== length || states[at].ends.length !== lines)) at += step;
		if (!states[at]) return update();
		[present, ends, shown] = [at, states[at].ends, field.value];
	};

	// The clipboard may change the line ends of what was copied here.
	const take = (data) => (inserted = plain(data) === plain(copied) ? copied : data);
	const copy = () => (copied = exact(field.selectionStart, field.selectionEnd));
	const field = h("textarea", {
		"aria-label": "Value",
		rows: 18,
		copy,
		cut: copy,
		dragstart: copy,
		blur: () => (copied = ""), // another program may convert it
		paste: (event) => take(event.clipboardData.getData("text/plain")),
		drop: (event) => take(event.dataTransfer.getData("text/plain")),
		beforeinput: ({ data }) => (inserted ||= data ?? ""),
		input: ({ inputType }) => {
			const pending = inputType === "deleteByDrag" ? inserted : "";
			if (pending) inserted = "";
			const step = { historyUndo: -1, historyRedo: 1 }[inputType];
			step ? travel(step) : update();
			inserted = pending;
		},
	});
	field.value = text;
	return [field, () => (field.value !== shown && update(), exact())];
}
