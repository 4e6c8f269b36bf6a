// The Clients page: connections, and slow requests with their phases.

import { bytes, clock, count, empty, facts, get, h, plural, seconds, tinted } from "./dom.js";
import { Report, caller, missing, range, records, text, when } from "./lists.js";
import { go } from "./main.js";

const ORDERS = {
	sent: "Bytes sent",
	received: "Bytes received",
	requests: "Requests",
	watches: "Watches",
	backlog: "Backlog",
	lists: "Large lists",
	admission: "Waiting writes",
};

class Clients extends Report {
	heading = "Clients";

	command = ({ slow, order }) => (slow ? "slow" : `clients${Object.hasOwn(ORDERS, order) ? ` --sort ${order}` : ""}`);

	denied = () => "Only users with the root role can see clients and slow requests.";

	filters({ slow }) {
		const tab = (title, params) =>
			h(
				"button",
				{ role: "tab", "aria-selected": `${!params.slow === !slow}`, click: () => go("clients", params) },
				title,
			);
		return h("div.tabs", { role: "tablist" }, tab("Connections", {}), tab("Slow requests", { slow: 1 }));
	}

	async load({ slow, order = "sent" }) {
		const found = await get(slow ? "slow" : "clients", { order });
		if (found.reporting) return [missing(found), slow ? slowRequests(found) : connections(found, order)].flat();
		if (found.failed.length)
			return [
				empty("No member reported its clients", "Check the members below, then refresh."),
				...missing(found),
			];
		return [
			empty("This page needs Quorate members", "Upstream etcd does not report its clients or its slow requests."),
		];
	}
}

function connections({ rows, connections: open, omitted }, order) {
	const options = Object.entries(ORDERS).map(([value, title]) =>
		h("option", { value, selected: value === order }, title),
	);
	const sort = h(
		"label",
		"Sort by ",
		h("select", { change: ({ target }) => go("clients", { order: target.value }) }, options),
	);
	return [
		h(
			"div.row.apart",
			facts(
				h("b", plural(open, "open connection")),
				omitted && `${count(omitted)} more not shown`,
				`as of ${clock()}`,
			),
			sort,
		),
		rows.length ? records(CONNECTIONS, rows) : empty("No clients", "No client has connected recently."),
		h(
			"p.note",
			"Rates cover the last 10 to 20 seconds, with totals below them. The backlog is what a member has buffered because the client has not read it. The console's own connections are included.",
		),
	];
}

const two = (first, second) => [h("div", first), second && h("div.note", second)];
const rate = (perSecond) => count(+perSecond.toFixed(perSecond < 10 ? 1 : 0));

function remarks({ waiting_writes, delayed_write_rate, mean_admission_s, stalled_s, lag_revisions, watched, lists }) {
	const watch = watched ? ["Watch of ", range(watched)] : ["A watch"];
	const behind = `${plural(lag_revisions, "revision")} behind`;
	const all = [
		waiting_writes > 0 && h("div", `${plural(waiting_writes, "write")} waiting for admission`),
		delayed_write_rate > 0 &&
			h(
				"div",
				`Admission delayed ${rate(delayed_write_rate)} writes/s by ${seconds(mean_admission_s)} on average`,
			),
		stalled_s >= 1
			? h("div.problem", watch, ` stalled for ${seconds(stalled_s)}`, lag_revisions > 0 && `, ${behind}`)
			: lag_revisions > 0 && h("div", watch, ` is ${behind}`),
		...lists.map((each) =>
			h(
				"div",
				"Listed ",
				range(each.range),
				` ${plural(each.count, "time")} in the last minute, ${bytes(each.size)}`,
			),
		),
	].filter(Boolean);
	return all.length > 0 && all;
}

const CONNECTIONS = [
	[
		"Client",
		"text",
		(row) => [
			caller(row),
			h(
				"div.note",
				row.closed ? plural(row.closed, "closed connection") : row.protocol !== "grpc" && row.protocol,
			),
		],
	],
	["Member", "text", ({ member }) => text(member)],
	["Requests", "number", (row) => two(`${rate(row.request_rate)}/s`, count(row.requests))],
	["Sent", "number", (row) => two(`${bytes(Math.round(row.sent_rate))}/s`, bytes(row.sent_bytes))],
	["Received", "number", (row) => two(`${bytes(Math.round(row.received_rate))}/s`, bytes(row.received_bytes))],
	["Watches", "number", ({ watches }) => count(watches)],
	["Backlog", "number", ({ backlog_bytes }) => bytes(backlog_bytes)],
	["Notes", "long", remarks],
];

function slowRequests({ rows, total, threshold_s }) {
	const slower = `longer than ${seconds(threshold_s)}`;
	if (!rows.length) return [empty("No slow requests", `No request has taken ${slower} since the members started.`)];
	return [
		facts(
			[h("b", plural(total, "request")), ` took ${slower}`],
			total > rows.length && `showing the latest ${rows.length}`,
			`as of ${clock()}`,
		),
		records(SLOW, rows),
	];
}

// A bar with a part per phase, and the phases that took at least 1% of the time.
function phases({ phases: times, total_s }) {
	const all = Object.entries(times).map(([name, time], place) => ({ name, time, place }));
	const parts = all.map(({ name, time, place }) => {
		const part = tinted(h("i", { title: `${name} ${seconds(time)}` }), place);
		part.style.width = `${(100 * time) / total_s}%`;
		return part;
	});
	const labels = all
		.filter(({ time }) => time >= total_s / 100)
		.map(({ name, time, place }) => [tinted(h("i"), place), `${name} ${seconds(time)}`]);
	return h("div.phases", h("div", parts), facts(...labels));
}

const SLOW = [
	["Time", "text", (row) => two(when(row.at), text(row.member))],
	["Client", "text", caller],
	[
		"Request",
		"long",
		(row) => [h("div", row.method, row.outcome !== "OK" && h("span.problem", ` ${row.outcome}`)), range(row.range)],
	],
	["Size", "number", (row) => two(`${bytes(row.response_bytes)} sent`, `${bytes(row.request_bytes)} received`)],
	["Duration", "number", ({ total_s }) => h("b", seconds(total_s))],
	["Phases", "long", phases],
];

customElements.define("page-clients", Clients);
