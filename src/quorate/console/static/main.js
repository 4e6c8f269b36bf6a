// The application shell.

import {
	Refused,
	empty,
	failure,
	get,
	h,
	parent,
	plural,
	readable,
	request,
	sentence,
	svg,
	toast,
	withCode,
} from "./dom.js";

const PAGES = {
	overview: ["Overview", "M2 9h3l2-5 3 9 2-4h2"],
	keys: ["Keys", "M3 3h4M5 3v9h4M5 7.5h4M11 7.5h2M11 12h2"],
	space: ["Space", "M2.5 2.5h11v11h-11zM8.5 2.5v11M8.5 7h5"],
	live: ["Live", "M8 7.9v.2M5.2 5.2a4 4 0 0 0 0 5.6M10.8 5.2a4 4 0 0 1 0 5.6M3 3a7 7 0 0 0 0 10M13 3a7 7 0 0 1 0 10"],
	members: ["Members", "M8 2 14 12H2ZM8 2v0M14 12v0M2 12v0"],
	users: ["Users", "M8 8a2.7 2.7 0 1 0 0-5.4A2.7 2.7 0 0 0 8 8ZM2.8 13.6a5.3 5.3 0 0 1 10.4 0"],
	backups: ["Backups", "M2.5 8a5.5 5.5 0 1 0 2-4.2L2.5 6V3M8 5v3l2 1.5"],
	leases: ["Leases", "M4 2h8L4 14h8Z"],
	clients: ["Clients", "M2.5 3h11v7.5h-11zM8 10.5V13M5.5 13h5"],
	audit: ["Audit", "M3.5 2h9v12h-9zM6 5.5h4M6 8h4M6 10.5h2"],
};

export const session = {};
let page;
let live; // that page keeps its list while hidden

// -- Routing: #/page?name=value&...

export function place() {
	const [name, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
	const pairs = query.matchAll(/(\w+)=([^&]*)/g);
	return [
		Object.hasOwn(PAGES, name) ? name : Object.keys(PAGES)[0],
		Object.fromEntries([...pairs].map((pair) => pair.slice(1))),
	];
}

export function link(name, params = {}) {
	const query = Object.entries(params)
		.filter(([, value]) => value)
		.map((pair) => pair.join("="));
	return `#/${name}${query.length ? `?${query.join("&")}` : ""}`;
}

export const go = (name, params) => (location.hash = link(name, params));

async function show() {
	const [name, params] = place();
	for (const each of document.querySelectorAll("nav a")) {
		each.toggleAttribute("aria-current", each.hash.split("?")[0] === link(name));
	}
	document.title = `${PAGES[name][0]} · Quorate console`;
	if (page?.localName !== `page-${name}`) {
		const hash = location.hash;
		await import(`./${name}.js`);
		if (location.hash !== hash) return;
		page = name === "live" ? (live ??= h("page-live")) : h(`page-${name}`);
		document.querySelector("main").replaceChildren(page);
	}
	page.show(params);
}

// -- Navigation bar

function frame() {
	const links = Object.entries(PAGES).map(([name, [title, path]]) =>
		h("a", { href: link(name) }, svg("svg", { viewBox: "0 0 16 16" }, svg("path", { d: path })), title),
	);
	document.body.replaceChildren(
		h(
			"nav",
			h("a.brand", { href: "#/" }, h("img", { src: "icon.svg", alt: "", width: 20 }), "Quorate"),
			links,
			h(
				"div.where",
				{ title: session.endpoints.join("\n") },
				session.endpoints[0].replace(/^https?:\/\//, ""),
				session.endpoints.length > 1 && " …",
			),
			h(
				"div.foot",
				!session.write &&
					h("span.badge", { title: "To change keys, run quorate console --write" }, "read-only"),
				h("span.account", account()),
			),
			h(
				"div.foot",
				h("button.icon", { title: "Switch theme (t)", click: toggleTheme }, "◐"),
				h("button.icon", { title: "Keyboard shortcuts (?)", click: help }, "?"),
			),
		),
		h("aside.outage", { role: "alert" }),
		h("main", { tabindex: -1 }),
		h("div.toast", { popover: "manual", role: "status" }),
	);
}

const look = document.documentElement.style;

function toggleTheme() {
	const dark = look.colorScheme ? look.colorScheme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
	look.colorScheme = localStorage.theme = dark ? "light" : "dark";
}

const help = async () => (await import("./help.js")).help();

// -- Outage banner

async function watchMembers() {
	await request("outage", { quiet: true }).catch(() => showOutage({ down: [] }));
	setTimeout(watchMembers, 5000);
}

// A change of the banner fires the event "outage".
function showOutage(found) {
	const { down, quorum_lost: lost, advice, silent } = found;
	if (JSON.stringify(session.outage) === JSON.stringify(found)) return;
	session.outage = found;
	const names = down
		.map(({ name, id, learner }) => `${learner ? "learner " : ""}${name}${id && ` (ID ${id})`}`)
		.join(", ");
	const title = silent ? "No member responds." : lost ? sentence(lost) : `${plural(down.length, "member")} down:`;
	const help = silent ? "Check the members and the network path to them." : lost && `All writes fail. ${advice}`;
	const text = h(
		"p",
		h("b", title),
		help && " Down:",
		` ${names}. `,
		help && withCode(help),
		" ",
		h("a", { href: "#/" }, "Details"),
	);
	document.querySelector(".outage")?.replaceChildren(down.length ? text : "");
	dispatchEvent(new Event("outage"));
}

addEventListener("sampled", ({ detail }) => showOutage(detail));

// -- Sign-in

const signIn = async (reason) => (await import("./signin.js")).signIn(session.user, reason, switchUser);
const signOut = async () => (await import("./signin.js")).signOut(switchUser);

const account = () => [
	h("button.user.link", { click: () => signIn() }, session.user || "Sign in"),
	session.signed_in ? h("button.link", { click: signOut }, "Sign out") : "",
];

async function switchUser() {
	const { user } = session;
	Object.assign(session, await get("session"));
	localStorage.user = session.user;
	const isOther = user && user !== session.user;
	for (const each of document.querySelectorAll(isOther ? "dialog" : "dialog:has([type=password])")) each.close();
	if (isOther) document.querySelector(".toast").hidePopover();
	document.querySelector(".account").replaceChildren(...account());
	page = null; // it may hold the previous user's data
	if (user !== session.user) live = null;
	show();
}

addEventListener("refused", ({ detail }) => {
	if (detail.answer.locked) {
		document.body.replaceChildren(
			empty(
				"Not signed in",
				"Open the latest URL that the console printed. Each URL signs in one browser, once.",
			),
		);
	} else if (!session.user) signIn("This cluster requires authentication.");
	else if (detail.answer.login) signIn("The cluster no longer accepts your password. Sign in again.");
});

// Another tab signed in; all tabs share the session.
addEventListener("storage", ({ key }) => {
	if (key === "user" || key === "signedIn") switchUser();
});

addEventListener("unhandledrejection", (event) => {
	if (!(event.reason instanceof Refused)) return;
	event.preventDefault();
	toast(sentence(event.reason.message));
});

// -- Page headers

export const head = (title, command, ...tools) =>
	h("header", h("h1", title), h("div.row", tools, commandButton(command)));

// Breadcrumbs for a key or level.
export function path(name, page) {
	const parts = [];
	for (let each = name; each; each = parent(each)) {
		const text = readable(each.slice(parent(each).length));
		parts.unshift(each === name ? h("b", text) : h("a", { href: link(page, { in: each }) }, text));
	}
	return h("span.path", parts);
}

// Upstream's etcdctl lacks some commands.
export function commandLine(words) {
	const program = /^(backup|blame|clients|doctor|du|history|slow|top)\b/.test(words) ? "quorate" : "etcdctl";
	return h("code", session.line?.(words) ?? `${session.command.replace("etcdctl", program)} ${words}`);
}

function commandButton(command) {
	const copy = async () => {
		const code = commandLine(command());
		// If copying fails, the text can be selected.
		const copied = await navigator.clipboard?.writeText(code.textContent).then(
			() => "Copied ",
			() => "",
		);
		toast(h("output.command", copied, code));
	};
	return h("button.copy", { title: "Shortcut: c", click: copy }, "Copy command");
}

// -- Keyboard shortcuts

addEventListener("keydown", (event) => {
	if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, textarea, dialog")) return;
	const link = document.querySelectorAll("nav a:not(.brand)")["1234567890".indexOf(event.key)];
	const act =
		{
			"?": help,
			t: toggleTheme,
			c: () => document.querySelector("button.copy")?.click(),
			"/": () => {
				const field = document.querySelector("input[type=search]");
				field ? field.focus() : go("keys", { search: "-" });
			},
		}[event.key] ??
		(link && (() => link.click()));
	if (act) {
		event.preventDefault();
		act();
	}
});

async function start() {
	look.colorScheme = localStorage.theme ?? "";
	const key = location.hash.split("#key=")[1];
	try {
		if (key) {
			history.replaceState(null, "", "/");
			// Any site can link here with a forged key.
			if ((await fetch("api/session", { headers: { "x-console-key": key } })).ok) localStorage.entry = key;
		}
		Object.assign(session, await get("session"));
	} catch (error) {
		if (!error.answer?.locked) document.body.append(failure(error, () => location.reload()));
		return;
	}
	frame();
	if (session.backup) (await import("./from.js")).adapt(PAGES, session);
	else watchMembers();
	localStorage.user = session.user;
	addEventListener("hashchange", show);
	show();
}

start();
