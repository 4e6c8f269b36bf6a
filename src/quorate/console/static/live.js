// The Live page: a watch on a prefix.

import { clock, encode, get, h, plural, quoted, readable, sentence } from "./dom.js";
import { go, head, link } from "./main.js";
import { diff } from "./value.js";

const POLL_MS = 1000;
const KEPT = 200;

class Live extends HTMLElement {
	connectedCallback() {
		const change = () => go("live", { in: encode(this.field.value) });
		this.field = h("input", { type: "search", placeholder: "Filter by prefix, such as /registry/", change });
		this.state = h("span.note", { role: "status" });
		this.pause = h("button", { click: () => (this.running ? this.stop("Paused") : this.start()) }, "Pause");
		this.events = h("ol.events");
		this.append(
			head("Live", () => `watch --prefix ${quoted(this.level)}`, this.pause),
			h("div.row.fill", this.field, this.state),
			this.events,
		);
	}

	show(params) {
		this.level = params.in ?? "";
		this.field.value = readable(this.level);
		this.events.replaceChildren();
		this.seen = 0;
		this.feed = {};
		this.start();
	}

	start() {
		this.running = true;
		this.pause.textContent = "Pause";
		this.state.textContent = "Connecting…";
		this.poll();
	}

	stop(reason) {
		this.running = false;
		this.pause.textContent = "Resume";
		this.state.textContent = reason;
	}

	async poll() {
		const { feed } = this;
		try {
			const found = await get("changes", { in: this.level, ...feed });
			if (feed !== this.feed) return;
			this.add(found);
			({ feed: feed.feed, after: feed.after } = found);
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
		clearTimeout(this.next);
		if (this.running) this.next = setTimeout(() => this.isConnected && this.poll(), POLL_MS);
	}

	add({ events, others, lost }) {
		this.seen += events.length + others;
		const time = clock();
		if (lost) this.events.prepend(h("li.note", "Changes may be missing here after a compaction or restore"));
		if (others) this.events.prepend(h("li.note", `${plural(others, "more change")} not shown`));
		for (const event of events) {
			const line = [
				h("time", time),
				h(`b.${event.kind}`, event.kind),
				h("a.key", { href: link("keys", { key: event.key }) }, readable(event.key)),
			];
			const lines = event.kind === "deleted" ? [] : event.diff;
			this.events.prepend(
				h(
					"li",
					lines.length
						? h("details", { open: lines.length < 12 }, h("summary", line), diff(lines))
						: h("div.summary", line),
				),
			);
		}
		while (this.events.children.length > KEPT) this.events.lastElementChild.remove();
	}
}

customElements.define("page-live", Live);
