// Adapts the shell to `quorate console --from`, which shows a backup instead of a cluster.

import { count, h, stylesheet } from "./dom.js";

await stylesheet("from.css");

export function adapt(pages, session) {
	const { name, revision, time, warnings } = session.backup;
	for (const page of Object.keys(pages).filter((page) => !["keys", "space"].includes(page))) {
		delete pages[page];
		document.querySelector(`nav a[href="#/${page}"]`).remove();
	}
	document.querySelector(".account").replaceChildren();
	document.querySelector("nav .badge").title = "A backup cannot be changed";
	const when = time ? ` (${new Date(time * 1000).toLocaleString()})` : "";
	const banner = h(
		"aside.outage.backup",
		h("p", h("b", "You are viewing a backup: "), h("code", name), ` at revision ${count(revision)}${when}.`),
		warnings.map((text) => h("p", `Warning: ${text}`)),
	);
	document.querySelector(".outage").replaceWith(banner);
	// etcdctl cannot read a backup, so `get` becomes `export`.
	session.line = (words) =>
		words.replace(
			/^(\S+)( --prefix --keys-only)?/,
			(_, name, prefix) =>
				`quorate ${name === "get" ? "export" : name} ${session.command}${prefix ? " --prefix" : ""}`,
		);
}
