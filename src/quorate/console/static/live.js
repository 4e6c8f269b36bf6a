// The Live page: a watch on a prefix.

import { diff } from "./diff.js";
import { clock, count, encode, get, h, plural, quoted, readable, sentence, stylesheet } from "./dom.js";
import { commandLine, go, head, link } from "./main.js";

await stylesheet("live.css");

const POLL_MS = 1000;
const KEPT = 10_000;
const KEPT_CHARACTERS = 20_000_000;

class Live extends HTMLElement {
	connectedCallback() {
		if (this.events) return;
		const change = () => go("live", { in: encode(this.field.value) });
		this.field = h("input", { type: "search", placeholder: "Filter by prefix, such as /registry/", change });
		this.state = h("span.note", { role: "status" });
		this.pause = h(
			"button",
			{ click: () => ((this.paused = this.running) ? this.stop("Paused") : this.start()) },
			"Pause",
		);
		this.events = h("ol.events", { click: () => (this.scrolled = this.parentElement.scrollTop) });
		this.append(
			head("Live", () => `watch --prefix ${quoted(this.level)}`, this.pause),
			h("div.row.fill", this.field, this.state),
			this.events,
		);
	}

	show({ in: level = "" }) {
		if (level === this.level) {
			this.parentElement.scrollTop = this.scrolled ?? 0;
			if (!this.paused) this.start();
			return;
		}
		this.level = level;
		document.querySelector('nav a[href^="#/live"]').href = link("live", { in: level });
		this.field.value = readable(this.level);
		this.events.replaceChildren();
		this.seen = this.size = 0;
		this.feed = {};
		this.start();
	}

	start() {
		this.running = true;
		this.paused = false;
		this.pause.textContent = "Pause";
		this.state.textContent = "Connecting…";
		this.poll();
	}

	stop(reason) {
		this.running = false;
		clearTimeout(this.next);
		this.pause.textContent = "Resume";
		this.state.textContent = reason;
	}

	async poll() {
		const { feed } = this;
		try {
			const found = await get("changes", { in: this.level, ...feed });
			if (feed !== this.feed) return this.later(); // another poll has had these changes
			this.add(found);
			this.feed = { feed: found.feed, after: found.after };
			if (found.problem) this.stop(sentence(found.problem));
			else if (this.running) {
				this.state.textContent = !found.ready
					? "The cluster is not responding"
					: this.seen
						? `${plural(this.seen, "change")} so far`
						: "Waiting for changes";
			}
		} catch (error) {
			this.state.textContent = sentence(error.message);
		}
		this.later();
	}

	later() {
		clearTimeout(this.next);
		if (this.running) this.next = setTimeout(() => this.isConnected && this.poll(), POLL_MS);
	}

	add({ events, dropped, dropped_from, lost }) {
		this.seen += events.length + dropped;
		const time = `arrived ${clock()}`;
		if (lost) this.events.prepend(h("li.note", "Changes may be missing here after a compaction or restore"));
		if (dropped) this.events.prepend(this.gap(dropped, dropped_from));
		for (const { key, kind, mod, diff: lines } of events) {
			const href = link("keys", kind === "deleted" ? { key, past: 1 } : { key, at: mod });
			const line = [h("time", time), h(`b.${kind}`, kind), h("a.key", { href }, readable(key))];
			const row = h(
				"li",
				lines.length
					? h("details", { open: lines.length < 12 }, h("summary", line), diff(lines))
					: h("div.summary", line),
			);
			// Each line of a diff costs about as much memory as 100 characters.
			this.size += row.size = row.textContent.length + 100 * lines.length;
			this.events.prepend(Object.assign(row, { changes: 1, from: mod }));
		}
		this.trim();
	}

	// Replace the oldest rows beyond the limits with one note.
	trim() {
		let changes = 0;
		let from;
		let extra = this.events.childElementCount - KEPT;
		if (!this.events.lastChild?.size) extra -= 1; // the note itself
		if (extra <= 0 && this.size <= KEPT_CHARACTERS) return;
		for (
			let row = this.events.lastChild;
			row && (extra > 0 || !row.size || this.size > KEPT_CHARACTERS);
			row = this.events.lastChild
		) {
			if (row.size) extra -= 1;
			changes += row.changes ?? 0;
			from ??= row.from;
			this.size -= row.size ?? 0;
			row.remove();
		}
		this.events.append(this.gap(changes, from));
	}

	gap(changes, from) {
		const command =
			!this.level.includes("%00") && commandLine(`watch --rev=${from} --prefix ${quoted(this.level)}`);
		const note = h(
			"li.note",
			`${plural(changes, "earlier change")} dropped from this list, from revision ${count(from)}. `,
			command && ["To see them, run ", command],
		);
		return Object.assign(note, { changes, from });
	}
}

customElements.define("page-live", Live);
