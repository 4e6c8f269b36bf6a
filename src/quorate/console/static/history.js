// The History tab of a key, and the dialog that restores a version.

import { diff } from "./diff.js";
import { bytes, count, dialog, facts, get, h, post, reloadKeys, sentence, toast } from "./dom.js";
import { go, link, session } from "./main.js";
import { choice, when } from "./review.js";

const written = (earliest, latest) =>
	earliest === latest ? when(earliest) : `between ${when(earliest)} and ${when(Math.ceil(latest))}`;

// `secrets` is the note that offers to show them. `now` is the mod revision on the screen, or 0 for an absent key.
export async function history(key, now, reveal, secrets, signal) {
	const list = h("ol.history");
	const top = h("div.value", list);
	const load = async (until, end) => {
		const { revisions, older, more } = await get("history", { key, until, reveal }, signal);
		if (revisions.some(({ veiled }) => veiled)) top.prepend(secrets);
		const next = h("button.link", { click: () => load(older, last) }, more ? "Older versions" : "Search earlier");
		const last = h(
			"li.note",
			!older && "Earlier revisions, if any, have been compacted.",
			older > 0 && [
				!more && `The history before revision ${count(older)} was not searched for deletions. `,
				next,
			],
		);
		end?.remove();
		list.append(...revisions.map(version), last);
	};
	const version = (step) => {
		const exists = step.kind !== "deleted";
		return h(
			"li",
			facts(
				h("b", step.kind),
				step.at && written(...step.at),
				`revision ${count(step.mod)}`,
				step.size > 0 && bytes(step.size),
				exists && h("a", { href: link("keys", { key, at: step.rev }) }, "Open"),
				exists &&
					session.write &&
					step.mod !== now &&
					h("button.link", { click: () => restore(key, step, now, reveal) }, "Restore"),
			),
			step.diff &&
				(step.diff.length
					? diff(step.diff)
					: step.kind === "changed" && h("p.note", "Rewritten with the same value.")),
		);
	};
	await load();
	return top;
}

async function restore(key, step, seen, reveal) {
	const found = await post("preview-restore", { key, at: step.rev, mod: seen, reveal });
	const act = async () => {
		box.close();
		try {
			await post("restore", { key, at: step.rev, mod: found.mod });
		} catch (error) {
			if (error.status === 409) return restore(key, step, found.mod, reveal);
			reloadKeys();
			throw error;
		}
		toast(`Restored the value from revision ${count(step.mod)}`);
		go("keys", { key });
		reloadKeys();
	};
	const box = dialog(
		`Restore revision ${count(step.mod)}?`,
		found.problem && h("p.problem", { role: "alert" }, sentence(found.problem)),
		found.diff.length ? diff(found.diff) : h("p.note", found.same ? "No changes." : "The value is empty."),
		found.lease && h("p.note", sentence(found.lease)),
		choice("button.main", !found.same && "Restore this version", act),
	);
}
