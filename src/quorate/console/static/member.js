// The page of one member.

import { bytes, count, empty, facts, h, seconds, sentence } from "./dom.js";
import { text, when } from "./lists.js";
import { link } from "./main.js";
import { charts, dot, follow, role } from "./overview.js";

const ELECTIONS = 5;

export function showMember(id, title, body) {
	const [top, plots] = [h("div.report"), h("div.charts")];
	body.append(top, plots);
	const draw = (found) => {
		const { member, last } = found;
		if (member) title.replaceChildren(text(member.name || id));
		top.replaceChildren(...(member ? details(found) : [absent(found)]).filter(Boolean));
		if (!plots.querySelector(".plot:hover"))
			plots.replaceChildren(...(last ? charts({ ...found, members: [last] }) : []));
	};
	follow(top, draw, "member", { id });
}

const back = () => h("a", { href: link("members") }, "All members");

function absent({ loading, has_member_list }) {
	if (has_member_list) return empty("Member not found", "No member has this ID. It may have been removed.", back());
	if (loading) return h("p.note", "Connecting…");
	return empty("Member list unavailable", "The console cannot reach a voting member.", back());
}

function details(found) {
	const { member, last, removed, at } = found;
	const current = !removed && !member.error;
	const [label, explanation] = condition(found);
	return [
		facts([removed ? h("i.dot") : dot(member), h("b", label)], member.endpoint, `ID ${member.id}`, back()),
		explanation && h("p", explanation),
		last && !current && h("p.note", `Its values below are from its last response, at ${when(last.at)}.`),
		last?.quorate_version === null &&
			h(
				"p.note",
				"The console cannot read /metrics at this endpoint, so it lacks some values, and cannot distinguish Quorate from etcd. If the member has --listen-client-http-urls, start the console with --metrics-urls.",
			),
		h("div.panels", last && [state(last), disk(last), latency(last)], leaderChanges(found)),
		last && at.length > 1 && h("h2", `Last ${seconds(at.at(-1) - at[0])}`),
	];
}

// Return a label for the member's condition, and an explanation if it needs one.
function condition({ member, removed }) {
	const { loading, down, error, problems, learner } = member;
	if (removed) return ["Removed", "This member is no longer in the member list."];
	if (loading) return ["Connecting…"];
	const advice = [" See the findings on the ", h("a", { href: link("overview") }, "Overview"), "."];
	if (down) return [learner ? "Learner down" : "Down", [sentence(error), advice]];
	if (problems.length) return [`Unhealthy ${role(member)}`, [sentence(problems.join(", ")), advice]];
	if (error) return ["Unreachable from the console", `${sentence(error)} The member may still be running.`];
	return [
		`Healthy ${role(member)}`,
		learner && ["A learner does not vote or count toward quorum until it is promoted.", advice],
	];
}

// Each row is [label, value, formatter].
function panel(title, rows, note) {
	const row = ([label, value, write = String]) =>
		h("div", h("dt", label), h("dd", value == null ? "–" : write(value)));
	return h("section", h("h2", title), h("dl", rows.map(row)), note && h("p.note", note));
}

const state = (member) =>
	panel("State", [
		["Version", member.software],
		["Started", member.started_at, when],
		["Revision", member.revision, count],
		["Applied index", member.applied, count],
		["Apply lag", member.lag, count],
		["Watchers", member.watchers, count],
	]);

const disk = ({ in_use, size, quota, volumes, quorate_version }) =>
	panel(
		"Disk",
		[
			["DB in use", in_use, bytes],
			["DB size", size, bytes],
			["Quota", quota, () => `${Math.round((100 * size) / quota)}% of ${bytes(quota)} used`],
			...volumes.map((each) => [
				each.name === "wal" ? "WAL volume" : "Data volume",
				`${bytes(each.free)} of ${bytes(each.size)} free`,
			]),
		],
		quorate_version === "" && "Upstream etcd does not report free disk space.",
	);

const latency = (member) =>
	panel(
		"Latency",
		[
			["p50 request", member.request_p50_s, seconds],
			["p99 request", member.request_p99_s, seconds],
			["p99 WAL fsync", member.sync_p99_s, seconds],
			["p99 backend commit", member.commit_p99_s, seconds],
			["Read from the console", member.read_s, seconds],
		],
		"Percentiles cover one minute.",
	);

function leaderChanges({ leader, last, elections, at }) {
	const elected = (each) => [text(each.leader), `, term ${count(each.term)}`];
	return panel(
		"Leader changes",
		[
			["Cluster's leader", leader === "" ? "none" : leader, text],
			["Changes since its start", last?.leader_changes, count],
			...elections
				.slice(-ELECTIONS)
				.reverse()
				.map((each) => [when(each.at), each, elected]),
		],
		[
			"The count includes the first leader that the member saw. ",
			!elections.length && `The console has seen no election since ${when(at[0])}.`,
		],
	);
}
