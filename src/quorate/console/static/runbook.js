// The dialog with a check's runbook. It has the same sections as `quorate doctor --explain`.

import { dialog, get, h, stylesheet, withCode } from "./dom.js";

await stylesheet("runbook.css");

const step = ({ text, commands }) =>
	h(
		"li",
		h("p", withCode(text)),
		commands.map((command) => h("pre", command)),
	);
const procedure = (title, steps) => steps.length > 0 && [h("h3", title), h("ol", steps.map(step))];
const paragraph = (title, text) => [h("h3", title), h("p", withCode(text))];

export async function showRunbook(check) {
	const found = await get("runbook", { check });
	if (document.querySelector(".runbook")) return; // after a double click
	dialog(
		found.summary,
		h(
			"div.runbook",
			{ tabindex: 0 },
			paragraph("Meaning", found.meaning),
			paragraph("Impact", found.impact),
			paragraph("Before you start", found.conventions),
			procedure("Confirm", found.confirm),
			procedure("Fix", found.fix),
			procedure("Shell setup", found.shell_setup),
			found.procedures.map(({ title, steps }) => procedure(`Procedure: ${title}`, steps)),
		),
	);
}
