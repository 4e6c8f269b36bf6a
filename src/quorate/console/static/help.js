// The list of keyboard shortcuts.

import { dialog, h, table } from "./dom.js";

const SHORTCUTS = [
	["/", "Search"],
	["1 – 9, 0", "Go to a page"],
	["↑ ↓", "Move in the tree"],
	["→ ←", "Expand or collapse a prefix"],
	["c", "Copy command"],
	["t", "Switch theme"],
	["?", "Show this help"],
];

export function help() {
	dialog(
		"Keyboard shortcuts",
		table(
			"plain",
			SHORTCUTS.map(([key, text]) => [h("kbd", key), text]),
		),
	);
}
