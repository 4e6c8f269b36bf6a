// The Members page. Overview shares its table and polling.

import { bytes, count, failure, get, h, seconds, table } from "./dom.js";
import { head } from "./main.js";

export const POLL_MS = 5000;
const FEW = {
	"Requests/s": ["requests_s", (number) => count(Math.round(number))],
	"p99 latency": ["request_p99_s", seconds],
	"DB in use": ["in_use", bytes],
	"Apply lag": ["lag", count],
};
const ALL = {
	Version: ["version", String],
	...FEW,
	"DB size": ["size", bytes],
	Quota: ["quota", bytes],
	Memory: ["memory", bytes],
	Watchers: ["watchers", count],
};

export function members(all, columns = FEW) {
	const rows = all.map((member) => {
		const { name, endpoint, id, error, down, loading, leads, learner } = member;
		const label = [
			h(down ? "i.dot.down" : leads ? "i.dot.lead" : "i.dot"),
			name || endpoint || id,
			h("span.note", leads ? " leader" : learner ? " learner" : ""),
			columns === ALL && h("small.note", name && h("p", endpoint), id !== "0" && `ID ${id}`),
		];
		const cells = Object.values(columns).map(([field, write]) =>
			member[field] == null ? "–" : write(member[field]),
		);
		if (loading) return [label, h("td.note", { colspan: cells.length }, "Connecting…")];
		if (!error) return [label, ...cells];
		const state = down ? `Down${id === "0" ? "" : ` (ID ${id})`}: ` : "Unreachable from the console: ";
		return [label, h(down ? "td.problem" : "td", { colspan: cells.length }, state, error)];
	});
	return table("numbers.members", rows, ["Member", ...Object.keys(columns)]);
}

// Poll the metrics while `part` is in the document.
export async function follow(part, show) {
	let metrics;
	try {
		show((metrics = await get("pulse")));
	} catch (error) {
		part.replaceChildren(failure(error));
	}
	setTimeout(() => part.isConnected && follow(part, show), metrics?.loading ? 500 : POLL_MS);
}

class Members extends HTMLElement {
	show() {
		const all = h("div.wide");
		this.replaceChildren(
			head("Members", () => "endpoint status --cluster -w table"),
			all,
		);
		follow(all, (metrics) => all.replaceChildren(members(metrics.members, ALL)));
	}
}

customElements.define("page-members", Members);
