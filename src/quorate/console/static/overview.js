// The Overview page: members, doctor findings and charts.

import { bytes, count, facts, failure, get, h, plural, request, seconds, table, withCode } from "./dom.js";
import { chart } from "./chart.js";
import { head, link, session } from "./main.js";

const POLL_MS = 5000;
export const COLUMNS = {
	Version: ["software", String],
	"Requests/s": ["requests_s", (number) => count(Math.round(number))],
	"p99 latency": ["request_p99_s", seconds],
	"DB in use": ["in_use", bytes],
	"Apply lag": ["lag", count],
};
const NO_AUTOPILOT = {
	off: "Off. With `--autopilot`, members defragment, compact and disarm NOSPACE by themselves.",
	upstream: "Upstream etcd has no autopilot. Run `quorate maintain` regularly instead.",
	denied: "Only users with the root role can see its actions.",
	unknown: "No member reported its status.",
};

class Overview extends HTMLElement {
	connectedCallback() {
		this.verdict = h("span", "Checking…");
		this.again = h("button", { click: () => this.check(1) }, "Check again");
		this.alert = h("p.alert", { role: "alert" });
		this.facts = h("div");
		this.features = h("div");
		this.findings = h("ul.findings");
		this.span = h("h2");
		this.charts = h("div.charts");
		this.members = h("div.wide");
		this.autopilot = h("section");
		this.append(
			head(this.verdict, () => "doctor", this.again),
			this.facts,
			this.features,
			this.alert,
			this.members,
			this.findings,
			this.span,
			this.charts,
			this.autopilot,
		);
		follow(this.charts, (metrics) => {
			this.facts.replaceChildren(summary(metrics));
			this.members.replaceChildren(members(metrics.members));
			if (!this.charts.querySelector(".plot:hover")) this.charts.replaceChildren(...charts(metrics));
			this.span.textContent =
				this.charts.firstChild && metrics.at.length > 1
					? `Last ${seconds(metrics.at.at(-1) - metrics.at[0])}`
					: "";
		});
	}

	show() {
		this.check();
		addEventListener("outage", this);
	}

	disconnectedCallback() {
		removeEventListener("outage", this);
	}

	// The banner has changed, so the verdict is outdated.
	handleEvent() {
		this.rendered = this.verdict.textContent = "Checking…";
		this.check();
	}

	async check(again) {
		const asked = (this.asked = {});
		this.again.disabled = again;
		let title = "Cluster status unknown";
		let features = ["backup, autopilot and automatic membership: unknown"];
		let all;
		try {
			const [found, warnings] = await Promise.all([get("findings", { again }), this.showAutopilot()]);
			all = [
				...grouped(found.findings),
				...warnings.map((text) => ({ severity: "warning", text: `Autopilot: ${text}` })),
			];
			title = !all.length && session.outage?.down.length ? "Checking…" : verdict(all, found.unknown);
			all.push(...found.notes);
			features = found.features;
			this.again.title = `${found.checks} checks`;
		} catch (error) {
			if (error.status === 403) title = "Permission denied";
			all = [{ severity: "error", text: error.message }];
		}
		if (asked !== this.asked) return;
		const rendered = title + JSON.stringify(all) + features;
		if (rendered !== this.rendered) {
			this.rendered = rendered;
			this.verdict.textContent = title;
			this.features.replaceChildren(facts(...features));
			this.findings.replaceChildren(...all.map(finding));
			this.showFirstError(all);
		}
		this.again.disabled = false;
		clearTimeout(this.next);
		this.next = setTimeout(() => this.isConnected && this.check(), POLL_MS);
	}

	// The members may push the findings off the screen.
	showFirstError(findings) {
		const error = findings.find(({ severity }) => severity === "error");
		const jump = h("button.link", { click: () => this.findings.scrollIntoView() }, "Show findings");
		this.alert.replaceChildren(...(error ? [h("span", withCode(error.text)), jump] : []));
	}

	// Return its warnings.
	async showAutopilot() {
		const found = await request("autopilot", { quiet: true });
		const parts =
			found.state === "on"
				? (await import("./autopilot.js")).actions(found)
				: h("p.note", withCode(NO_AUTOPILOT[found.state]));
		const section = h("section", h("h2", "Autopilot"), parts);
		if (!section.isEqualNode(this.autopilot)) this.autopilot.replaceWith((this.autopilot = section));
		return found.warnings;
	}
}

// Poll while `part` is in the document, and whenever the banner changes.
export async function follow(part, show, path = "pulse", params) {
	let metrics;
	try {
		show((metrics = await get(path, params)));
	} catch (error) {
		part.replaceChildren(failure(error));
	}
	const due = new AbortController();
	due.signal.onabort = () => part.isConnected && follow(part, show, path, params);
	addEventListener("outage", () => due.abort(), { signal: due.signal });
	setTimeout(() => due.abort(), metrics?.loading ? 500 : POLL_MS);
}

export const dot = ({ down, error, problems }) =>
	h(`i.dot.${down ? "down" : problems.length ? "warn" : error ? "" : "up"}`);

export const role = ({ proxy, leads, learner, error }) =>
	proxy ? "proxy" : leads ? "leader" : learner ? "learner" : error ? "" : "follower";

export function members(all, columns = COLUMNS, more) {
	const rows = all.map((member) => {
		const { name, endpoint, id, error, down, loading, problems } = member;
		const label = [
			dot(member),
			h(id === "0" ? "span" : "a", { href: link("members", { id }), dir: "auto" }, name || endpoint || id),
			h(member.leads ? "b" : "span.note", " ", [role(member), ...problems].filter(Boolean).join(", ")),
			more?.(member),
		];
		const cells = Object.entries(columns).map(([title, [field, write]]) =>
			h("td", { "data-label": title }, member[field] == null ? "–" : write(member[field])),
		);
		if (loading) return [label, h("td.note", { colspan: cells.length }, "Connecting…")];
		if (!error) return [label, ...cells];
		const state = down
			? `Down${id === "0" ? "" : ` (ID ${id})`}: `
			: problems.length
				? ""
				: "Unreachable from the console: ";
		return [label, h(down ? "td.problem" : "td", { colspan: cells.length }, state, error)];
	});
	return table("numbers.members", rows, ["Member", ...Object.keys(columns)]);
}

function verdict(findings, unknown) {
	const errors = findings.filter(({ severity }) => severity === "error").length;
	const warnings = findings.length - errors;
	const counts = [errors && plural(errors, "error"), warnings && plural(warnings, "warning")].filter(Boolean);
	return counts.length || !unknown.length ? `${counts.join(" and ") || "No problems"} found` : "Check incomplete";
}

export function summary({ members, margin, leader, loading }) {
	if (loading && !(margin < 0)) return facts("Connecting to the members…");
	const versions = [...new Set(members.map(({ software }) => software).filter(Boolean))];
	return facts(
		plural(members.length, "member"),
		leader ? ["leader ", h("b", leader)] : leader === "" && "no leader",
		margin != null &&
			(margin < 0
				? "no quorum: writes fail"
				: margin
					? `tolerates ${plural(margin, "member failure")}`
					: "cannot tolerate a member failure"),
		versions.join(" and "),
		leader && `revision ${count(Math.max(...members.map(({ revision }) => revision)))}`,
	);
}

// Join the findings that differ only in their text, which has each member's name and figures.
export function grouped(findings) {
	const groups = Map.groupBy(findings, ({ check, severity, advice }) => `${check} ${severity} ${advice}`);
	return [...groups.values()].map((group) => ({ ...group[0], texts: group.map(({ text }) => text) }));
}

// A failed request has no `check` or `advice`.
export function finding({ check, severity, text, texts = [text], advice }) {
	const click = async () => (await import("./runbook.js")).showRunbook(check);
	return h(
		`li.${severity}`,
		check && h("p.check", h("b", severity), " ", h("code", check)),
		texts.map((each) => h("p", withCode(each))),
		advice && h("p.note", withCode(advice)),
		check &&
			h(
				"p.note",
				h("button.link", { click }, "Open runbook"),
				" or run ",
				h("code", `quorate doctor --explain ${check}`),
			),
	);
}

export function charts({ members, at, series, elections }) {
	if (!series.size.flat().some(Boolean)) return [];
	const marks = elections.map((each) => ({ at: each.at, title: `${each.leader} became leader` }));
	const lines = (name) =>
		members.map((member, place) => ({
			name: member.name || member.endpoint || member.id,
			numbers: series[name][place],
			file: name === "in_use" ? series.size[place] : null,
		}));
	// Only request rates are summed over the members.
	const sum = at.map((_, place) =>
		series.requests_s.reduce((all, numbers) => (numbers[place] == null ? all : all + numbers[place]), null),
	);
	const quota = members
		.map((member) => member.quota)
		.filter(Boolean)
		.sort((one, other) => one - other)[0];
	const all = [
		[
			"Requests per second",
			"requests_s",
			(number) => `${count(number < 10 ? +number.toFixed(2) : Math.round(number))}/s`,
		],
		["p99 request latency", "request_p99_s", seconds],
		["p99 WAL fsync latency", "sync_p99_s", seconds],
		["p99 backend commit latency", "commit_p99_s", seconds],
		["Database in use", "in_use", bytes, quota],
		["Memory", "memory", bytes],
	];
	return all.map(([title, name, write, quota]) =>
		chart({
			title,
			lines: name === "requests_s" && members.length > 1 ? [{ name: "all members", numbers: sum }] : lines(name),
			at,
			marks,
			write,
			quota,
		}),
	);
}

customElements.define("page-overview", Overview);
