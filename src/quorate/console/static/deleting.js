// The dialogs that delete keys and undo a deletion. The keys are listed first.

import { count, dialog, get, h, parent, plural, post, readable, reloadKeys, sentence, table, toast } from "./dom.js";
import { go } from "./main.js";
import { choice, when } from "./review.js";

export async function remove(key, prefix, problem) {
	const found = await get("doomed", { key, prefix: prefix || null });
	const act = async () => {
		box.close();
		try {
			const gone = await post("delete", found.what);
			toast(`Deleted ${plural(gone.count, "key")}`, gone.count && "Undo", () => undo(gone.id));
			go("keys", { in: parent(key) });
			reloadKeys();
		} catch (error) {
			if (error.status !== 409) throw error;
			remove(key, prefix, sentence(error.message));
		}
	};
	const box = dialog(
		`Delete ${plural(found.count, "key")}?`,
		problem && h("p.problem", problem),
		names(found),
		h("p.note", "You can undo this from “Deletions” until the history is compacted or the console exits."),
		choice("button.danger.main", "Delete", act),
	);
}

const names = ({ keys, count: all }) =>
	h(
		"ul.keys",
		keys.map((name) => h("li", readable(name))),
		all > keys.length && h("li.note", `and ${count(all - keys.length)} more`),
	);

async function undo(id) {
	const found = await post("preview-undo", { id });
	const box = dialog(
		`Restore ${plural(found.count, "key")}?`,
		names(found),
		h("p.note", "Keys that another client has written since then stay as they are."),
		choice("button.main", "Restore", () => (box.close(), restore(id))),
	);
}

async function restore(id) {
	try {
		let back;
		do {
			back = await post("bring-back", { id });
			toast(`Restored ${plural(back.written, "key")}${back.more ? " so far…" : ""}`);
		} while (back.more);
		const skipped = [
			[back.recreated, "Another client has written these keys since the deletion."],
			[
				back.away,
				"These keys are too large to write, or their lease has expired or is shared with keys that you cannot access.",
			],
		].filter(([keys]) => keys.count);
		if (skipped.length)
			dialog("Some keys were not restored", ...skipped.flatMap(([keys, why]) => [h("p", why), names(keys)]));
	} finally {
		reloadKeys();
	}
}

export async function deletions() {
	const rows = (await get("deletions")).map((each) => [
		when(each.time),
		h("span.key", readable(each.key), each.prefix && "…"),
		each.sure ? plural(each.count, "key") : "outcome unknown",
		h("button.link", { click: () => (box.close(), undo(each.id)) }, "Undo"),
	]);
	const box = dialog(
		"Deletions in this browser",
		rows.length ? table("plain", rows) : h("p.note", "No deletions to undo."),
	);
}
