// The dialogs that create a key and edit a value. A diff is shown before saving.

import { diff, visible } from "./diff.js";
import { bytes, count, dialog, encode, get, h, post, readable, reloadKeys, sentence, toast } from "./dom.js";
import { valueField } from "./field.js";
import { go } from "./main.js";

export function create(level) {
	const name = h("input", { value: readable(level), "aria-label": "Key" });
	const submit = (event) => {
		event.preventDefault();
		box.close();
		const above = readable(level); // may escape non-text bytes
		const key = name.value.startsWith(above) ? level + encode(name.value.slice(above.length)) : encode(name.value);
		open(key, "", 0);
	};
	const box = dialog("New key", h("form", { submit }, name, h("div.row", h("button.main", "Next"))));
}

// The exact diff is collapsed only if the formatted diff shows every change.
function reviewed({ lines, formatted, complete }) {
	const exact = markChange(diff(lines));
	if (!formatted?.length) return [exact];
	const summary = complete
		? "Formatted for review. Show the exact text to be saved."
		: "Formatting can hide changes, so check the exact text to be saved:";
	return [diff(formatted), h("details", { open: !complete }, h("summary.note", summary), exact)];
}

// If one line replaces one line, mark the part that differs. It may be a single space.
function markChange(block) {
	const rows = [...block.querySelectorAll("del, ins")];
	if (rows.length !== 2 || rows[0].localName !== "del" || rows[0].nextSibling !== block.querySelector("ins"))
		return block;
	const [old, now] = rows.map((row) => [...row.textContent]);
	const shorter = Math.min(old.length, now.length);
	let start = 1; // after the sign
	let end = 1; // before the newline
	while (start + end < shorter && old[start] === now[start]) start += 1;
	while (start + end < shorter && old.at(-end - 1) === now.at(-end - 1)) end += 1;
	[old, now].forEach((letters, at) => {
		const part = (from, to) => visible(letters.slice(from, to).join(""));
		rows[at].replaceChildren(...part(0, start), h("mark", part(start, -end)), ...part(-end));
	});
	return block;
}

export async function edit(key) {
	const { text, mod } = await get("raw", { key });
	open(key, text, mod);
}

// A diff does not show how a new value ends.
const ending = (text) =>
	h("p.note", `${bytes(new Blob([text]).size)}, ${/[\r\n]$/.test(text) ? "with" : "without"} a final line break.`);

function open(key, text, seen) {
	const [field, typed] = valueField(text);
	const problem = h("p.problem", { role: "alert" });
	const invalid = h("p.problem", { role: "alert", hidden: true });
	const changes = h("div.value");
	let now;
	const review = async () => {
		field.readOnly = true; // save only what was reviewed
		const {
			same,
			mod,
			warning,
			problem: others,
			...diffs
		} = await post("preview", { key, text: typed(), mod: seen }).finally(() => (field.readOnly = false));
		problem.textContent = others && sentence(others);
		invalid.hidden = !warning;
		invalid.textContent = warning && sentence(warning);
		now = mod;
		changes.replaceChildren(
			...(diffs.lines.length
				? [...reviewed(diffs), ending(typed())]
				: [h("p.note", same ? "No changes." : "The value is empty.")]),
		);
		field.hidden = true;
		const label = warning ? "Save anyway" : !now ? "Create" : seen ? "Save" : "Overwrite";
		buttons.replaceChildren(
			h("button", { click: back }, "Back"),
			same ? "" : h(warning ? "button.danger.main" : "button.main", { click: save }, label),
		);
	};
	const back = () => {
		field.hidden = false;
		changes.replaceChildren();
		buttons.replaceChildren(h("button.main", { click: review }, "Review changes"));
	};
	const save = async () => {
		buttons.inert = true;
		try {
			const { revision } = await post("save", { key, text: typed(), mod: now });
			box.close();
			toast(`Saved as revision ${count(revision)}`);
			go("keys", { key });
			reloadKeys();
		} catch (error) {
			buttons.inert = false;
			problem.textContent = sentence(error.message);
			if (error.status === 409) await review();
		}
	};
	const buttons = h("div.row");
	const box = dialog(readable(key), field, problem, changes, invalid, buttons);
	box.addEventListener(
		"cancel",
		(event) => typed() === text || confirm("Discard your changes?") || event.preventDefault(),
	);
	const keep = (event) => box.open && typed() !== text && event.preventDefault();
	addEventListener("beforeunload", keep);
	box.addEventListener("close", () => removeEventListener("beforeunload", keep));
	back();
	field.focus();
}
