// The Keys page: a lazily loaded tree, and search.

import { count, empty, encode, failure, get, h, parent, plural, readable, request, shortened } from "./dom.js";
import { link, session } from "./main.js";
import { deleting } from "./value.js";

const TYPING_MS = 200;
const RETRY_MS = 5000;
const OPENED = 5; // levels that auto-expand if they are an only child
const FOUND = 300; // search results per page
const KEPT = 16; // characters at the end of a name that stay visible

class Keys extends HTMLElement {
	connectedCallback() {
		const input = () => {
			clearTimeout(this.typing);
			this.typing = setTimeout(() => this.find(this.search.value), TYPING_MS);
		};
		const keydown = (event) => {
			if (event.key === "ArrowDown") this.list.querySelector("[role=treeitem]")?.focus();
			else if (event.key === "Escape") this.find((this.search.value = ""));
			else return;
			event.preventDefault();
		};
		this.search = h("input", { type: "search", placeholder: "Search keys", input, keydown });
		const tree = (label) =>
			h("ul.tree", { role: "tree", "aria-label": label, keydown: (event) => this.move(event) });
		this.tree = tree("Keys");
		this.found = tree("Search results");
		this.list = h("div.list", this.tree, this.found);
		this.unsure = h("div.bar.note", "No response from a quorum. These keys come from one member and may be stale.");
		this.detail = h("key-value");
		this.append(
			h(
				"section.side",
				h("div.bar", this.search, session.write && h("button", { click: deletions }, "Deletions")),
				this.unsure,
				this.list,
			),
			this.detail,
		);
		this.read();
		addEventListener("changed", this);
		this.addEventListener("stale", () => this.doubt());
	}

	read() {
		this.unsure.hidden = true;
		this.tree.replaceChildren();
		this.ready = this.load(this.tree, "");
	}

	// The keys have changed, or quorum has returned.
	handleEvent() {
		this.read();
		this.find(this.search.value);
		this.detail.again();
		if (this.chosen) this.reveal(this.chosen);
	}

	// Show the note about quorum, until a quorum responds again.
	async doubt() {
		if (!this.unsure.hidden) return;
		this.unsure.hidden = false;
		while (this.isConnected && !this.unsure.hidden) {
			await new Promise((done) => setTimeout(done, RETRY_MS));
			if ((await request("level", { quiet: true }).catch(() => ({}))).sure) this.handleEvent();
		}
	}

	disconnectedCallback() {
		removeEventListener("changed", this);
		this.searching?.abort();
	}

	async show({ key, in: level, search, at, past }) {
		const chosen = key ?? level;
		this.classList.toggle("chosen", Boolean(key));
		this.classList.toggle("level", Boolean(level));
		if (search) this.search.focus();
		this.detail.show(key, level, { at, past });
		if (chosen) await this.reveal(chosen);
	}

	async load(list, level, from = "", opened = 0) {
		const wait = setTimeout(() => list.append(h("li.wait", "Loading…")), 150);
		try {
			const answer = await get("level", { in: level, from }).finally(() => clearTimeout(wait));
			if (!answer.sure) this.doubt();
			for (const each of list.querySelectorAll(":scope > .wait, :scope > .more, :scope > .more ~ li"))
				each.remove();
			const known = new Set([...list.children].map((item) => item.dataset.name));
			list.append(...answer.entries.filter((each) => !known.has(each.name)).map((each) => this.row(each, level)));
			if (answer.next)
				list.append(
					h("li.more", h("button.link", { click: () => this.load(list, level, answer.next) }, "Load more")),
				);
			if (!list.children.length) list.append(nothing(level));
			const [first, second] = answer.entries;
			if (!from && first?.level && !second && opened < OPENED)
				await this.open(list.firstElementChild, opened + 1);
		} catch (error) {
			list.replaceChildren(
				h(
					"li",
					failure(error, () => (list.replaceChildren(), this.load(list, level, from))),
				),
			);
		}
	}

	row({ name, level }, above, searched) {
		const text = readable(name.slice(above.length)) || "(this key)";
		const label = h("a", {
			href: link("keys", level ? { in: name } : { key: name }),
			role: "treeitem",
			tabindex: -1,
			title: text,
			"aria-label": text,
			"aria-expanded": level && "false",
			"aria-selected": name === this.chosen && "true",
		});
		label.append(shortened(text, KEPT, searched && highlight(text, searched)));
		const item = h(level ? "li.level" : "li", { "data-name": name, role: "none" }, label);
		if (level)
			label.addEventListener("click", () => (item.querySelector("ul") ? this.close(item) : this.open(item)));
		return item;
	}

	close(item) {
		item.querySelector("ul").remove();
		item.firstElementChild.setAttribute("aria-expanded", "false");
	}

	async open(item, opened) {
		if (item.lastElementChild.localName === "ul") return;
		const list = h("ul", { role: "group" });
		item.append(list);
		item.firstElementChild.setAttribute("aria-expanded", "true");
		await this.load(list, item.dataset.name, "", opened);
	}

	// Expand to a key and select it. Unloaded entries go after "Load more".
	async reveal(name) {
		await this.ready;
		this.chosen = name;
		const names = [];
		for (let each = name; each; each = parent(each)) names.unshift(each);
		let list = this.tree;
		for (const each of names) {
			if (!this.item(each) && list.querySelector(":scope > .more")) {
				const { entries } = await get("level", { in: parent(each), from: each });
				if (entries[0]?.name === each) list.append(this.row(entries[0], parent(each)));
			}
			const item = this.item(each);
			if (!item || each === name) continue;
			await this.open(item);
			list = item.lastElementChild;
		}
		for (const each of this.tree.querySelectorAll("[aria-selected]")) each.removeAttribute("aria-selected");
		const label = this.item(name)?.firstElementChild;
		label?.setAttribute("aria-selected", "true");
		label?.scrollIntoView({ block: "nearest" });
	}

	item(name) {
		return [...this.tree.querySelectorAll("li")].find((item) => item.dataset.name === name);
	}

	move(event) {
		const rows = [...event.currentTarget.querySelectorAll("[role=treeitem], .more button")];
		const row = document.activeElement;
		const at = rows.indexOf(row);
		const item = row.parentElement;
		const open = row.getAttribute("aria-expanded") === "true";
		const act = {
			ArrowDown: () => rows[at + 1]?.focus(),
			ArrowUp: () => (at ? rows[at - 1].focus() : this.search.focus()),
			ArrowRight: () => (open ? rows[at + 1]?.focus() : row.matches("[aria-expanded]") && this.open(item)),
			ArrowLeft: () => (open ? this.close(item) : item.parentElement.closest("li")?.firstElementChild.focus()),
			Home: () => rows[0].focus(),
			End: () => rows.at(-1).focus(),
		}[event.key];
		if (act) {
			event.preventDefault();
			act();
		}
	}

	// List prefix matches, then substring matches.
	async find(text) {
		this.searching?.abort();
		this.searching = new AbortController();
		const { signal } = this.searching;
		this.tree.hidden = Boolean(text);
		this.found.hidden = !text;
		this.found.replaceChildren();
		if (!text) return;
		const status = h("li.wait");
		this.found.append(status);
		const known = new Set();
		let next;
		let at;
		let searched = 0;
		let keys = 0;
		const more = async () => {
			const most = known.size + FOUND;
			try {
				do {
					const answer = await get("search", { text: encode(text), from: next, at }, signal);
					if (!answer.sure) this.doubt();
					for (const each of answer.entries.filter(({ name }) => !known.has(name))) {
						known.add(each.name);
						keys += !each.level;
						status.before(this.row(each, "", text));
					}
					({ next, at } = answer);
					searched += answer.searched;
					status.textContent = `${plural(keys, "key")} found, ${count(searched)} searched${next && "…"} `;
				} while (next && known.size < most);
				if (next) status.append(h("button.link", { click: more }, "Continue search"));
			} catch (error) {
				if (error.name !== "AbortError") status.replaceChildren(failure(error, more));
			}
		};
		await more();
	}
}

const deletions = async () => (await deleting()).deletions();

const nothing = (level) =>
	level
		? h("li.wait", "No keys under this prefix")
		: h("li", empty("No keys yet", ["Create one with ", h("code", "etcdctl put /greeting hello")]));

// Return a function that renders a part of a name, with the match marked.
function highlight(name, text) {
	const at = name.toLowerCase().indexOf(text.toLowerCase());
	return (from, to) => {
		const part = name.slice(from, to);
		const [start, end] = [at, at + text.length].map((edge) => Math.max(edge - from, 0));
		const match = at >= 0 && part.slice(start, end);
		return match ? [part.slice(0, start), h("mark", match), part.slice(end)] : part;
	};
}

customElements.define("page-keys", Keys);
