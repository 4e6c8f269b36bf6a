// The Audit page: who changed what, with filters by key or prefix, user and method.

import { count, empty, encode, facts, get, h, plural, quoted, readable } from "./dom.js";
import { Report, caller, field, filters, missing, range, records, text, when } from "./lists.js";
import { go, link } from "./main.js";

const METHODS = [
	"Put",
	"DeleteRange",
	"Txn",
	"LeaseRevoke",
	"LeaseExpire",
	"Compact",
	"Authenticate",
	"UserAdd",
	"MemberAdd",
	"MemberRemove",
];

class Audit extends Report {
	heading = "Audit";

	command({ key, prefix, user, method }) {
		const flag = (name, value) => value && `--${name}=${quoted(value.replace(/^-/, "%2D"))}`;
		return [
			"blame",
			flag("by", user),
			flag("method", method),
			key && prefix && "--prefix",
			key ? quoted(key) : "--all",
		]
			.filter(Boolean)
			.join(" ");
	}

	denied = ({ key }) =>
		key
			? "You can see only the records of keys that you may read. Enter another key or prefix."
			: "Only users with the root role can see all records. Enter a key or a prefix that you may read.";

	filters({ key = "", prefix, user = "", method = "" }) {
		const apply = (values) => {
			const shown = readable(key); // may escape non-text bytes
			const wanted = values.key.startsWith(shown)
				? key + encode(values.key.slice(shown.length))
				: encode(values.key);
			const params = {
				key: wanted,
				prefix: wanted && values.prefix,
				user: encode(values.user),
				method: encode(values.method.trim()),
			};
			link("audit", params) === location.hash ? this.show(params) : go("audit", params);
		};
		const methods = field("Method", "method", readable(method), "Any");
		methods.lastChild.setAttribute("list", "methods");
		return filters(
			"Search",
			apply,
			field("Key", "key", readable(key), "Any"),
			h(
				"label",
				h("input", { type: "checkbox", name: "prefix", value: 1, checked: Boolean(prefix || !key) }),
				"Prefix",
			),
			field("User or certificate name", "user", readable(user), "Any"),
			methods,
			h(
				"datalist",
				{ id: "methods" },
				METHODS.map((value) => h("option", { value })),
			),
		);
	}

	async load({ key, prefix, user, method, older }) {
		const filter = { key, prefix, user, method };
		const found = await get("audit", { ...filter, older });
		if (!found.reporting) return unavailable(found);
		const { rows, gaps, off } = found;
		const paging = () => [
			older && h("a", { href: link("audit", filter) }, "Newest"),
			found.older &&
				h("a", { href: link("audit", { ...filter, older: encodeURIComponent(found.older) }) }, "Older"),
		];
		const nothing = found.older
			? "The search stopped before the end of the log. Select Older to continue."
			: key || user || method
				? "No record in the retained log matches these filters."
				: "Writes, logins, and changes of users and members appear here.";
		return [
			missing(found),
			/^(put|deleterange)$/i.test(method) &&
				h(
					"p.note",
					"This includes such writes in transactions, which ",
					h("code", "quorate blame"),
					" lists under the method Txn.",
				),
			off.length > 0 && h("p.note", `The audit log is off on ${off.join(", ")}.`),
			found.has_rules && h("p.note", "Rules in ", h("code", "--audit-log-rules"), " may leave records out."),
			gaps.map(({ first, last, reason }) =>
				h(
					"p.problem",
					`Records of ${first === last ? "revision" : `revisions ${count(first)} to`} ${count(last)} may be missing: ${reason}.`,
				),
			),
			facts(rows.length && `${plural(rows.length, "record")}, newest first`, ...paging()),
			rows.length ? records(COLUMNS, rows) : empty("No records", nothing),
			rows.length > 20 && facts(...paging()),
		];
	}
}

function unavailable(found) {
	const notes = found.off.length || found.failed.length ? missing(found) : [];
	if (found.off.length)
		return [
			empty("The audit log is off", [
				"Start the members with ",
				h("code", "--audit-log=PATH"),
				" to record who changes what.",
			]),
			...notes,
		];
	if (notes.length) return [empty("No audit log could be read", "Check the members below, then refresh."), ...notes];
	return [
		empty(
			"This page needs Quorate members",
			"Upstream etcd has no audit log. The History tab of a key shows its changes, without the users.",
		),
	];
}

function subject({ op, outcome, range: keys, truncated, deleted, lease, target, count }) {
	const many = op === "delete" && outcome === "ok" && (!deleted || (deleted > 0 && keys?.scope !== "key"));
	const all = [
		keys &&
			h(
				"div",
				op && h(op === "delete" ? "span.deleted" : "span", `${op} `),
				range(keys),
				truncated && " (shortened)",
				many && ` (${plural(deleted, "key")})`,
			),
		target && h("div", text(target)),
		count > 1 && h("div", `${count} times`),
		lease && h("div.note", "lease ", h("a", { href: link("leases", { id: encode(lease) }) }, lease)),
	].filter(Boolean);
	return all.length > 0 && all;
}

const COLUMNS = [
	["Time", "text", ({ at }) => when(at)],
	[
		"Revision",
		"number",
		({ outcome, op, deleted, revision, history }) =>
			outcome === "ok" &&
			(op === "put" || deleted) && [count(revision), history > 0 && h("div.note", "before a restore")],
	],
	["Client", "text", caller],
	["Method", "text", ({ method }) => method],
	["Key or target", "long", subject],
	[
		"Outcome",
		"text",
		({ outcome, error }) => (outcome === "ok" ? "ok" : [h("div.problem", outcome), h("div.note", text(error))]),
	],
	["Member", "text", ({ member }) => member && text(member)],
];

customElements.define("page-audit", Audit);
