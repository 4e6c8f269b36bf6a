// Downloads a prefix as a file for `quorate import`.

import { bytes, dialog, get, h, readable, sentence, toast } from "./dom.js";

export function download(prefix) {
	const words = readable(prefix).match(/[\p{L}\p{N}]+/gu) ?? ["keys"];
	const name = `${words.join("-").replace(/^(.{30}).{2,}(.{29})$/u, "$1-$2")}.json`; // prefixes often differ at the end
	const canceled = new AbortController();
	const status = h("div", { role: "status" });
	const save = async () => {
		start.disabled = true;
		try {
			const parts = [];
			let part = {};
			do {
				status.replaceChildren(h("p.note", `Read ${bytes(part.size ?? 0)}…`));
				const position = { in: prefix, from: part.next, at: part.at, offset: part.size };
				part = await get("download", position, canceled.signal);
				parts.push(part.text);
			} while (part.next);
			const href = URL.createObjectURL(new Blob(parts, { type: "application/json" }));
			h("a", { href, download: name }).click();
			setTimeout(() => URL.revokeObjectURL(href), 60000);
			box.close();
			toast(`Downloaded ${name} (${bytes(part.size)})`);
		} catch (error) {
			status.replaceChildren(h("p.problem", sentence(error.message)));
			start.disabled = false;
		}
	};
	const start = h("button.main", { click: save }, "Save file");
	const box = dialog(
		"Download this prefix?",
		h("p", "The file has all keys and values under the prefix. ", h("b", "Secrets are not masked in it.")),
		h(
			"p.note",
			"To load it into a cluster, run ",
			h("code", `quorate import ${name}`),
			". It skips keys that have a lease.",
		),
		status,
		h("div.row", h("button", { click: () => box.close() }, "Cancel"), start),
	);
	box.addEventListener("close", () => canceled.abort());
}
