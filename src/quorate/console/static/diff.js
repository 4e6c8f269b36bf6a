// Diffs.

import { h, stylesheet } from "./dom.js";

await stylesheet("diff.css");

export function diff(lines) {
	const kinds = { "+": "ins", "-": "del" };
	const row = (line, kind = kinds[line[0]]) => h(kind ?? "span", kind ? visible(`${line}\n`) : `${line}\n`);
	return h(
		"pre.diff",
		lines.map((line) => (line[0] === "@" ? h("hr") : row(line))),
	);
}

// Mark tabs and trailing spaces. The server escapes the other invisible characters.
export const visible = (text) =>
	text.split(/(\t|(?<! ) +(?=\n))/).map((part, at) => (at % 2 ? h(part === "\t" ? "u.tab" : "u", part) : part));
