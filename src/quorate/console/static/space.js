// The Space page: a treemap and a table.

import {
	Refused,
	bytes,
	clock,
	count,
	empty,
	facts,
	failure,
	get,
	h,
	plural,
	quoted,
	readable,
	shortened,
	stylesheet,
	table,
	tinted,
} from "./dom.js";
import { head, link, path, session } from "./main.js";

const POLL_MS = 400;
const LABELED_AREA = 12000; // square pixels

await stylesheet("space.css");

class Space extends HTMLElement {
	connectedCallback() {
		this.resized = new ResizeObserver(() => this.found && this.draw());
		this.resized.observe(this);
	}

	disconnectedCallback() {
		this.resized.disconnect();
		clearTimeout(this.next);
	}

	async show(params, again) {
		clearTimeout(this.next);
		this.level = params.in ?? "";
		const level = this.level;
		try {
			const found = await get("space", { in: level, again });
			if (this.level !== level || !this.isConnected) return;
			if (found.problem) throw new Refused(502, { ...found, error: found.problem });
			this.found = found;
			this.draw();
			if (!found.done) this.next = setTimeout(() => this.show(params), POLL_MS);
		} catch (error) {
			this.found = null;
			this.replaceChildren(
				this.head(),
				error.answer?.denied ? denied(this.level, error.answer) : failure(error, () => this.show(params, 1)),
			);
		}
	}

	head() {
		const title = this.level ? [h("a", { href: "#/space" }, "Space"), " ", path(this.level, "space")] : "Space";
		return head(
			title,
			() => `du ${quoted(this.level)}`,
			!session.backup && h("button", { click: () => this.show({ in: this.level }, 1) }, "Rescan"),
		);
	}

	draw() {
		const top = this.found;
		const { done, total, keys, size, history } = top;
		const sum = facts(
			[h("b", bytes(size)), " in ", h("b", plural(keys, "key"))],
			!done && [h("progress", { max: total || 1, value: keys }), total > 0 && ` of ${count(total)}`],
			history > 0 && h("span", { title: "Old revisions, kept until compaction" }, `${bytes(history)} of history`),
			done && !session.backup && `as of ${clock(top.at)}`,
			!top.below.length && keys > 0 && h("a", { href: link("keys", { in: top.name }) }, "Show keys"),
		);
		if (!top.below.length) return this.replaceChildren(this.head(), sum, ...largestKeys(top), ...mostHistory(top));
		const map = h("div.map", { role: "img", "aria-label": "Treemap of the table below" });
		this.replaceChildren(
			this.head(),
			sum,
			map,
			h(
				"p.note",
				`Each area is the size of the keys and values under a prefix${history ? ", including their history" : ""}.`,
			),
			this.table(top),
			...largestKeys(top),
			...mostHistory(top),
		);
		const { width, height } = map.getBoundingClientRect();
		const all = squarify(parts(top), 0, 0, width, height);
		map.append(
			...all.flatMap((each, place) =>
				split(each, (width * height) / 3).map((part) => tinted(tile(top, ...part), place)),
			),
		);
	}

	table(top) {
		// If there are few levels, list their children too.
		const shown = top.below.length > 3 ? top.below : top.below.flatMap((level) => [level, ...level.below]);
		const rest = other(top);
		const rows = [...shown, ...(rest.keys || totalSize(rest) ? [rest] : [])].map((level) => [
			level.rest
				? h("span", { title: "Keys that are in none of the listed prefixes" }, "(other keys)")
				: h("a.key.wrapped.prefix", { href: link("space", { in: level.name }) }, readable(level.name)),
			bytes(totalSize(level)),
			share(level, this.found),
			bytes(level.size),
			top.history == null ? "–" : bytes(level.history),
			count(level.keys),
			level.rest ? "–" : bytes(level.largest),
			h("a", { href: link("keys", { in: level.name }) }, "Keys"),
		]);
		return h(
			"div.wide",
			table("numbers", rows, ["Prefix", "Total", "Share", "Current", "History", "Keys", "Largest value", ""]),
		);
	}
}

const named = (key) => h("a.key.wrapped", { href: link("keys", { key }) }, readable(key));

function mostHistory({ most_history }) {
	if (!most_history.length) return [];
	const rows = most_history.map(({ key, size, revisions }) => [named(key), bytes(size), count(revisions)]);
	return [
		h("h2", "Keys with the most history"),
		h("div.wide", table("numbers", rows, ["Key", "History", "Revisions"])),
	];
}

function largestKeys({ below, largest_keys, rewritten, searched, to_search }) {
	if (!largest_keys.length) return [];
	const rows = largest_keys.map(({ key, size }) => [named(key), bytes(size)]);
	const cause = ({ key, version }) =>
		h("p.note", "Likely cause of the history: ", named(key), `, written ${count(version)} times`);
	const part = searched < to_search ? ` (only ${count(searched)} of ${count(to_search)} were read)` : "";
	return [
		h("h2", below.length ? "Largest of the other keys" : "Largest keys", part),
		h("div.wide", table("numbers", rows, ["Key", "Current"])),
		rewritten ? cause(rewritten) : "",
	];
}

const totalSize = ({ size, history }) => size + history;

function share(level, top) {
	const part = (100 * totalSize(level)) / (totalSize(top) || 1);
	return `${part.toFixed(part < 10 ? 1 : 0)}%`;
}

function denied(level, { allowed = [] }) {
	const why = level
		? "You can measure a prefix only if you may read all of its keys."
		: "Only users who may read all keys can measure the whole keyspace.";
	const links = allowed.map((name) => h("li", h("a.key", { href: link("space", { in: name }) }, readable(name))));
	return empty(
		"Permission denied",
		`${why} ${links.length ? "Select a prefix that you may read." : "Sign in as a user who may read them."}`,
		h("ul.allowed", links),
	);
}

// A level's own keys and its unlisted children, so that the sizes add up.
function other(level) {
	const rest = (field) => level.below.reduce((left, below) => left - below[field], level[field]);
	return {
		name: level.name,
		rest: true,
		size: rest("size"),
		history: rest("history"),
		keys: rest("keys"),
		below: [],
	};
}

const parts = (level) => [...level.below, other(level)].sort((one, another) => totalSize(another) - totalSize(one));

// Replace a tile with its parts if the largest part can be labeled, and again for parts that are larger than `large`.
// The parts fill the tile completely, so all tiles have the same scale.
function split(whole, large) {
	const [level, x, y, width, height] = whole;
	const [first, second] = level.below;
	if (!(second || first?.below.length) || (width * height * totalSize(first)) / totalSize(level) < LABELED_AREA)
		return [whole];
	return squarify(parts(level), x, y, width, height).flatMap((part) =>
		part[3] * part[4] > large ? split(part, large) : [part],
	);
}

function tile(top, level, x, y, width, height) {
	const { name, rest, below, size, history, keys } = level;
	const relative = readable(name.slice(top.name.length));
	const short = rest || 8 * relative.length + 16 < width ? relative : readable(name.match(/[^/]*\/?$/)[0]);
	const total = bytes(totalSize(level));
	const title = `${rest ? "Other keys: " : ""}${readable(name)}\n${total}: ${bytes(size)} in ${plural(keys, "key")}${history ? `, ${bytes(history)} of history` : ""}`;
	const kept = Math.max(Math.floor((width - 16) / 16), 0); // half of the characters that fit
	const node = h(
		rest ? "a.tile.rest" : "a.tile",
		{ href: link(below.length ? "space" : "keys", { in: name }), title },
		width > 44 &&
			height > 20 &&
			shortened(rest ? `other keys${short && ` in ${short}`}` : short, rest && !short ? 0 : kept),
		width > 60 && height > 40 && h("small", total),
	);
	Object.assign(node.style, { left: `${x}px`, top: `${y}px`, width: `${width}px`, height: `${height}px` });
	return node;
}

// See Bruls, Huizing, van Wijk, "Squarified Treemaps".
function squarify(levels, x, y, width, height) {
	const sum = (row) => row.reduce((all, [, area]) => all + area, 0);
	const scale = (width * height) / (levels.reduce((all, level) => all + totalSize(level), 0) || 1);
	const placed = [];
	let rest = levels.map((level) => [level, totalSize(level) * scale]).filter(([, area]) => area >= 1);
	while (rest.length) {
		const side = Math.min(width, height);
		const worst = (row) => {
			const depth = sum(row) / side;
			return Math.max(...row.map(([, area]) => Math.max(depth ** 2 / area, area / depth ** 2)));
		};
		let many = 1;
		while (many < rest.length && worst(rest.slice(0, many + 1)) <= worst(rest.slice(0, many))) many += 1;
		const row = rest.splice(0, many);
		const depth = sum(row) / side;
		let along = 0;
		for (const [level, area] of row) {
			const length = area / depth;
			placed.push(width >= height ? [level, x, y + along, depth, length] : [level, x + along, y, length, depth]);
			along += length;
		}
		if (width >= height) [x, width] = [x + depth, width - depth];
		else [y, height] = [y + depth, height - depth];
	}
	return placed;
}

customElements.define("page-space", Space);
