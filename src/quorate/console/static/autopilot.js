// The Overview's list of autopilot actions. It is loaded only if a member runs autopilot.

import { h } from "./dom.js";
import { records, text, when } from "./lists.js";

const FIRST = 5;
const ACTIONS = {
	defragment: "Defragment",
	compact: "Compact history",
	disarm: "Disarm NOSPACE",
	promote: "Promote learner",
	"move-leader": "Move leadership",
};
const COLUMNS = [
	["Time", "text", ({ at }) => when(at)],
	["Action", "text", ({ action }) => ACTIONS[action] ?? action],
	["Member", "text", ({ member }) => member && text(member)],
	["Outcome", "text", ({ outcome }) => h(outcome === "failed" ? "span.problem" : "span", outcome)],
	["Reason", "long", ({ reason, detail }) => `${reason.replace("-", " ")}: ${detail}`],
];

let expanded = false;

export function actions({ enabled, actions: all }) {
	const list = h("div");
	const draw = () => {
		const toggle = h(
			"button.link",
			{ click: () => ((expanded = !expanded), draw()) },
			expanded ? "Show fewer" : `Show ${all.length - FIRST} more`,
		);
		list.replaceChildren(records(COLUMNS, expanded ? all : all.slice(0, FIRST)), all.length > FIRST ? toggle : "");
	};
	if (all.length) draw();
	return [
		h("p.note", `On for ${enabled.join(", ")}. `, !all.length && "No actions since the members started."),
		list,
	];
}
