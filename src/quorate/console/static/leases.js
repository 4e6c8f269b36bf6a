// The Leases page: all leases, a page at a time, or one lease with its keys.

import { clock, count, empty, encode, facts, get, h, plural, quoted, readable } from "./dom.js";
import { Report, field, filters, keyLink, records } from "./lists.js";
import { go, link } from "./main.js";

class Leases extends Report {
	heading = "Leases";

	// etcdctl takes the ID as a signed number.
	command = ({ id }) =>
		/^[\da-f]+$/i.test(id ?? "")
			? `lease timetolive --keys ${quoted(BigInt.asIntN(64, BigInt(`0x${id}`)).toString(16))}`
			: "lease list";

	denied = () =>
		"Listing leases requires permission to read all keys that are attached to any lease. You can still enter the ID of a lease, or follow the link on the page of one of your keys.";

	unavailable = "Only the leader knows the remaining TTLs, so this page needs quorum.";

	filters = ({ id = "" }) =>
		filters(
			"Show",
			(values) => go("leases", { id: encode(values.id.trim()) }),
			field("Lease ID", "id", readable(id), "In hexadecimal"),
		);

	async load({ id, from }) {
		const { leases, total, before, previous, next } = await get("leases", { id, from });
		const all = h("a", { href: link("leases") }, "All leases");
		if (id && !leases.length)
			return [empty("Lease not found", "It has expired, was revoked, or never existed.", all)];
		if (!id && !total)
			return [
				empty("No leases", [
					"A lease deletes its keys when it expires. Create one with ",
					h("code", "etcdctl lease grant 60"),
					".",
				]),
			];
		const paged = (previous || next) && leases.length > 0;
		return [
			facts(
				id ? all : h("b", plural(total, "lease")),
				paged && `showing ${count(before + 1)} to ${count(before + leases.length)}, by ID`,
				`as of ${clock()}`,
				previous && h("a", { href: link("leases", { from: previous }) }, "Previous"),
				next && h("a", { href: link("leases", { from: next }) }, "Next"),
			),
			leases.length ? records(columns(id), leases) : h("p.note", "The leases on this page have expired."),
		];
	}
}

// Two units, so that a renewal is visible.
function duration(time) {
	const parts = [
		[time / 86400, "d"],
		[(time / 3600) % 24, "h"],
		[(time / 60) % 60, "min"],
		[time % 60, "s"],
	].map(([number, unit]) => [Math.floor(number), unit]);
	const first = parts.findIndex(([number]) => number);
	return first < 0
		? "0 s"
		: parts
				.slice(first, first + 2)
				.filter(([number]) => number)
				.flat()
				.join(" ");
}

function attached({ id, keys, key_count: all }, alone) {
	if (!keys) return h("span.note", "You may not read all of its keys");
	if (!all) return h("span.note", "none");
	const more = `and ${count(all - keys.length)} more`;
	return [
		keys.map((key) => h("div", keyLink(key))),
		all > keys.length && (alone ? h("span.note", more) : h("a", { href: link("leases", { id }) }, more)),
	];
}

const columns = (alone) => [
	["ID", "text", ({ id }) => h("a.key", { href: link("leases", { id }) }, id)],
	["Granted TTL", "number", ({ granted_s }) => duration(granted_s)],
	["Remaining TTL", "number", ({ remaining_s }) => duration(remaining_s)],
	["Attached keys", "long", (lease) => attached(lease, alone)],
];

customElements.define("page-leases", Leases);
