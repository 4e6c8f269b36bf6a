// The detail pane of the Keys page, for a key or a level.

import { bytes, count, empty, facts, failure, get, h, plural, quoted, seconds, sentence } from "./dom.js";
import { go, head, link, path, session } from "./main.js";

class KeyValue extends HTMLElement {
	// The options are `past` for the History tab, `at` for an earlier version, `reveal` and `whole`.
	async show(key, level, options = {}) {
		this.asked?.abort();
		this.asked = new AbortController();
		this.key = key;
		this.level = level;
		this.options = options;
		if (!key && !level) {
			this.replaceChildren(
				empty(
					"Select a key",
					["Or press ", h("kbd", "/"), " to search."],
					session.write && h("button", { click: () => create("/") }, "New key"),
				),
			);
			return;
		}
		this.replaceChildren(this.head(), h("p.note", "Loading…"));
		try {
			await (key ? this.showKey() : this.showLevel());
		} catch (error) {
			if (error.name !== "AbortError")
				this.replaceChildren(
					this.head(),
					failure(error, () => this.again()),
				);
		}
	}

	again(more) {
		return this.show(this.key, this.level, { ...this.options, ...more });
	}

	// Return a note if no quorum has confirmed an answer.
	stale({ sure }) {
		if (!sure) this.dispatchEvent(new Event("stale", { bubbles: true }));
		return sure ? "" : h("p.problem", "Read without quorum, so this may be stale.");
	}

	head(...tools) {
		const name = this.key ?? this.level;
		const { at } = this.options;
		const flags = !this.key ? "--prefix --keys-only " : at ? `--rev=${Number(at)} ` : "";
		const title = [h("a.back", { href: "#/keys" }, "← Keys"), path(name, "keys")];
		return head(
			title,
			() => `get ${flags}${quoted(name)}`,
			tools,
			h("a.button", { href: link("audit", { key: name, prefix: !this.key && 1 }) }, "Audit log"),
		);
	}

	async showKey() {
		const { key, asked } = this;
		const { at, past, reveal, whole } = this.options;
		const found = await get("value", { key, at, reveal, whole }, asked.signal);
		const secrets = h(
			"p.note",
			"Secrets are hidden. A fingerprint changes when its secret does. ",
			h("button.link", { click: () => this.again({ reveal: 1 }) }, "Show secrets"),
		);
		const tab = (title, shown, params) =>
			h(
				"button",
				{ role: "tab", "aria-selected": `${Boolean(shown)}`, click: () => go("keys", { key, ...params }) },
				title,
			);
		const tabs = h(
			"div.tabs",
			{ role: "tablist" },
			tab("Value", !past && !at),
			tab("History", past, { past: 1 }),
			at && tab(`At revision ${count(Number(at))}`, true, { at }),
		);
		if (found.missing && at) {
			const reason = found.compacted ? "That revision has been compacted." : "The key did not exist then.";
			this.replaceChildren(this.head(), tabs, empty("Version not found", reason));
			return;
		}
		const body =
			found.missing || past
				? await (await import("./history.js")).history(key, found.mod ?? 0, reveal, secrets, asked.signal)
				: this.value(found, secrets);
		if (found.missing) {
			this.replaceChildren(this.head(), this.stale(found), empty("Key not found", "Its retained history:"), body);
			return;
		}
		const writes = session.write && !at;
		this.replaceChildren(
			this.head(
				writes && found.editable && h("button", { click: () => edit(key) }, "Edit"),
				writes && h("button.danger", { click: () => remove(key, false) }, "Delete"),
			),
			this.stale(found),
			facts(
				`version ${count(found.version)}`,
				`revision ${count(found.mod)}`,
				bytes(found.size),
				writes && !found.editable && "not plain text, so it cannot be edited here",
				found.ttl &&
					h(
						"a",
						{
							href: link("leases", { id: found.lease }),
							title: `Lease ${found.lease}, attached to ${plural(found.lease_keys, "key")}`,
						},
						`lease expires in ${seconds(found.ttl)} unless renewed`,
					),
			),
			tabs,
			body,
		);
	}

	value({ text, form, note, veiled, cut }, secrets) {
		return h(
			"div.value",
			note && h("p.note", sentence(note)),
			veiled && secrets,
			text ? h(`pre.${form}`, { tabindex: 0 }, paint(text)) : h("p.note", "The value is empty."),
			cut && h("button.link", { click: () => this.again({ whole: 1 }) }, "Show the full value"),
		);
	}

	async showLevel() {
		const found = await get("count", { in: this.level }, this.asked.signal);
		this.replaceChildren(
			this.head(
				session.write &&
					found.count > 0 &&
					h("button.danger", { click: () => remove(this.level, true) }, "Delete all"),
			),
			this.stale(found),
			facts(`${plural(found.count, "key")} under this prefix`),
			h(
				"div.row",
				h("a.button", { href: link("space", { in: this.level }) }, "Show space usage"),
				h("a.button", { href: link("live", { in: this.level }) }, "Watch changes"),
				found.count > 0 && h("button", { click: () => download(this.level) }, "Download"),
				session.write && h("button", { click: () => create(this.level) }, "New key"),
			),
		);
	}
}

const download = async (level) => (await import("./download.js")).download(level);

// Highlight field names.
function paint(text) {
	return text
		.split(/^([ ]*(?:- )*(?:"(?:[^"\\]|\\.)*"|[\w./$-]+):)(?=\s|$)/m)
		.map((part, at) => (at % 2 ? h("i", part) : part));
}

// -- Edits and deletions, each with a preview

const create = async (level) => (await import("./editor.js")).create(level);
const edit = async (key) => (await import("./editor.js")).edit(key);
export const deleting = () => import("./deleting.js");
const remove = async (...args) => (await deleting()).remove(...args);

customElements.define("key-value", KeyValue);
