// The Backups page: for each history, a timeline of what can be restored, and the commands for a chosen time.

import {
	bytes,
	clock,
	count,
	empty,
	encode,
	facts,
	failure,
	get,
	h,
	plural,
	quoted,
	seconds,
	sentence,
	stylesheet,
	svg,
	table,
	toast,
} from "./dom.js";
import { head, session } from "./main.js";
import { finding, grouped } from "./overview.js";

const DAY = 86400;
const TICKS = [
	[0, "now"],
	[60, "1 min"],
	[600, "10 min"],
	[3600, "1 h"],
	[DAY, "1 d"],
	[7 * DAY, "7 d"],
	[30 * DAY, "30 d"],
	[180 * DAY, "180 d"],
	[3 * 365 * DAY, "3 y"],
];
const LINEAR_S = 10; // the axis is about linear up to this age, and logarithmic beyond

// Times arrive as RFC 3339 texts. Commands use these texts, because a Date would lose the microseconds.
const unix = (text) => Date.parse(text) / 1000;
const local = (text) => new Date(text).toLocaleString("sv"); // 2026-12-21 14:05:30

await stylesheet("backups.css");

class Backups extends HTMLElement {
	async show(_, again) {
		const request = (this.request = {});
		const refresh = h("button", { click: () => this.show({}, 1) }, "Refresh");
		let url = "URL";
		const top = head("Backups", () => `backup list ${url}`, refresh);
		const draw = (...parts) => this.request === request && this.replaceChildren(top, ...parts.filter(Boolean));
		draw(h("p.note", "Loading…"));
		try {
			let found = await get("backups", { again });
			while (!found.done) {
				if (!this.isConnected || this.request !== request) return;
				draw(h("p.note", "Listing the archive…"));
				found = await get("backups");
			}
			if (found.url) url = quoted(encode(found.url));
			draw(...page(found, url));
		} catch (error) {
			draw(failure(error, () => this.show()));
		}
	}
}

function page(found, url) {
	const { histories, findings, at } = found;
	if (!histories.length && !findings.length) {
		const start = [
			"Start the members with ",
			h("code", "--backup-url=URL"),
			", or run ",
			h("code", "quorate backup run URL"),
			". ",
		];
		return [
			empty("No continuous backup found", [
				start,
				"If an agent is already running, start the console with ",
				h("code", "--backup-url=URL"),
				".",
			]),
		];
	}
	const fromMetrics = !found.url && histories.length > 0;
	return [
		facts(found.url && h("code", found.url), `as of ${clock(at)}`),
		fromMetrics &&
			h(
				"p.note",
				"The members report only the newest window. To see the whole archive, start the console with ",
				h("code", "--backup-url=URL"),
				".",
			),
		findings.length > 0 && h("ul.findings", grouped(findings).map(finding)),
		...histories.toReversed().map((history) => section(history, found, url)),
	];
}

function section(history, { at, own, histories }, url) {
	const { name, windows, snapshots } = history;
	const ago = (text) =>
		h("b", { title: text }, text ? `${seconds(Math.max(Math.round(at - unix(text)), 0))} ago` : "never");
	// The findings cover this cluster's history.
	const problems = !name || name === own ? [] : [history.verification_error, ...history.problems].filter(Boolean);
	const about = [
		name && h("h2", `History ${name} `, name === own && h("span.badge", "this cluster")),
		facts(
			["last upload ", ago(history.last_upload)],
			["last verification ", ago(history.last_verification)],
			name && [h("b", bytes(history.snapshot_bytes)), ` in ${plural(snapshots.length, "snapshot")}`],
			name && [h("b", bytes(history.segment_bytes)), " of changes"],
			name &&
				h("span", { title: history.recipients.join("\n") }, history.encrypted ? "encrypted" : "not encrypted"),
			history.keep && ["retention ", h("code", history.keep)],
		),
		problems.map((text) => h("p.problem", sentence(text))),
	];
	if (!windows.length) return h("section", about, h("p.note", "Nothing can be restored yet: there is no snapshot."));
	const flags = [histories.length > 1 && ` --history ${name}`, history.encrypted && " --identity FILE"]
		.filter(Boolean)
		.join("");
	const gaps = history.gaps.filter(({ reason }) => reason !== "expired");
	const point = h("div.point");
	const [picture, mark] = timeline(windows, gaps, snapshots, at, (time) => choose(nearest(windows, time)));
	const field = h("input", {
		type: "datetime-local",
		step: 1,
		change: () => field.value && choose(nearest(windows, unix(field.value)), true),
	});
	const commands = h("div.point");
	const choose = (text, typed) => {
		const moved = typed && Math.abs(unix(text) - unix(field.value)) >= 1;
		if (!typed) field.value = local(text).replace(" ", "T");
		mark(unix(text));
		commands.replaceChildren(
			moved
				? h(
						"p.problem",
						{ role: "status" },
						`That time cannot be restored. The commands use the nearest time that can: ${local(text)}.`,
					)
				: "",
			...command(
				"Write a snapshot file of the whole cluster",
				`quorate restore ${url} --to ${text}${flags} --output restored.db`,
			),
			...command(
				`Put one prefix back on the running cluster${name && name !== own ? ", although this is not its current history" : ""}`,
				`quorate undo --prefix PREFIX --from ${url} --to ${text}${flags}${session.command.replace("etcdctl", "")}`,
			),
		);
	};
	point.append(h("label", "Restore point (local time)", field), commands);
	if (history === histories.at(-1) || name === own) choose(windows.at(-1).end);
	const link = (text) =>
		h("button.link", { click: () => (choose(text), point.scrollIntoView({ block: "nearest" })) }, local(text));
	return h("section", about, picture, point, lists(windows, gaps, snapshots, link));
}

// Return the restorable time that is nearest to a Unix time, as a text.
function nearest(windows, time) {
	const second = Math.round(time);
	if (windows.some(({ start, end }) => unix(start) < second && second <= unix(end)))
		return new Date(second * 1000).toISOString().replace(".000", "");
	const distance = (text) => Math.abs(unix(text) - time);
	return windows
		.flatMap(({ start, end }) => [start, end])
		.reduce((best, text) => (distance(text) < distance(best) ? text : best));
}

// Return the figure, and a function that marks a time in it.
function timeline(windows, gaps, snapshots, at, pick) {
	const now = Math.max(at, unix(windows.at(-1).end));
	const oldest = Math.max(now - unix(windows[0].start), 60);
	const span = Math.log1p(oldest / LINEAR_S);
	const share = (time) => 1 - Math.log1p(Math.max(now - time, 0) / LINEAR_S) / span;
	const x = (time) => `${100 * share(time)}%`;
	const bar = (kind, { start, end }, title) => {
		const [from, to] = [unix(start), end ? unix(end) : now];
		// A single snapshot shows only its outline, which needs a width. It is short, so that many do not look like a window.
		const height = from === to ? 10 : 28;
		const width = `${Math.max(100 * (share(to) - share(from)), 0.01)}%`;
		return svg(
			`rect.${kind}`,
			{ x: x(from), width, y: 16, height },
			svg("title", `${title}: ${local(start)} to ${end ? local(end) : "now"}`),
		);
	};
	const ticks = TICKS.filter(([age]) => age <= oldest).map(([age, label]) => [
		svg("line", { x1: x(now - age), x2: x(now - age), y1: 46, y2: 54 }),
		svg("text", { x: x(now - age), y: 68 }, label),
	]);
	const chosen = svg("line.chosen");
	const click = (event) => {
		const box = picture.getBoundingClientRect();
		pick(now - LINEAR_S * Math.expm1(span * (1 - (event.clientX - box.left) / box.width)));
	};
	const picture = svg(
		"svg",
		{ role: "img", "aria-label": "Timeline of the tables below", click },
		svg("rect.track", { width: "100%", y: 16, height: 28 }),
		windows.map((each) => bar("window", each, "Restorable")),
		gaps.map((each) => bar("gap", each, "Gap")),
		snapshots.map(({ time }) =>
			svg("circle", { cx: x(unix(time)), cy: 8, r: 2.5 }, svg("title", `Snapshot: ${local(time)}`)),
		),
		ticks,
		chosen,
	);
	const legend = facts(
		[h("i"), "restorable"],
		gaps.length > 0 && [h("i.gap"), "gap"],
		snapshots.length > 0 && [h("i.snapshot"), "snapshot"],
		`Age on a logarithmic axis, back to ${local(windows[0].start)}. Click to choose a time.`,
	);
	const mark = (time) => {
		for (const [name, value] of Object.entries({ x1: x(time), x2: x(time), y1: 11, y2: 50 }))
			chosen.setAttribute(name, value);
	};
	return [h("figure", h("div.timeline", picture), h("figcaption.legend", legend)), mark];
}

function lists(windows, gaps, snapshots, link) {
	const revisions = ({ first_revision: first, last_revision: last }) =>
		`${first ? count(first) : "up"} to ${count(last)}`;
	// A window without a duration is a snapshot that retention has kept, and is listed with the snapshots.
	const rows = [
		...windows
			.filter((each) => each.start !== each.end || each === windows.at(-1))
			.map((each) => [each.last_revision, "Window", link(each.start), link(each.end), revisions(each), ""]),
		...gaps.map((each) => [
			each.last_revision,
			h("td.problem", "Gap"),
			local(each.start),
			each.end ? local(each.end) : "now",
			revisions(each),
			each.explanation,
		]),
	];
	rows.sort((one, other) => other[0] - one[0]);
	const full = snapshots.toReversed().map((each) => [link(each.time), count(each.revision), bytes(each.size_bytes)]);
	return [
		h(
			"div.wide",
			table(
				"numbers",
				rows.map((row) => row.slice(1)),
				["", "From", "To", "Revisions", gaps.length ? "Cause" : ""],
			),
		),
		full.length > 0 &&
			h(
				"details",
				h("summary", plural(full.length, "snapshot")),
				h("div.wide", table("numbers", full, ["Time", "Revision", "Size"])),
			),
	];
}

function command(title, text) {
	// If copying is denied, the text can still be selected.
	const copy = async () =>
		toast(
			(await navigator.clipboard?.writeText(text).then(
				() => "Copied",
				() => "",
			)) || "Select the command to copy it.",
		);
	return [h("p.note", title), h("div.row", h("pre", text), h("button", { click: copy }, "Copy"))];
}

customElements.define("page-backups", Backups);
