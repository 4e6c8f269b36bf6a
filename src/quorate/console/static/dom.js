// DOM construction, API requests and formatting.

// Ignore a second click until the action of the first has ended.
const single = (act, busy) => async (event) => {
	if (busy) return;
	busy = true;
	try {
		await act(event);
	} finally {
		busy = false;
	}
};

const maker =
	(space) =>
	(tag, ...children) => {
		const props = children[0]?.constructor === Object ? children.shift() : {};
		const [name, ...classes] = tag.split(".");
		const node = space ? document.createElementNS(space, name) : document.createElement(name);
		if (classes.length) node.setAttribute("class", classes.join(" "));
		for (const [name, value] of Object.entries(props)) {
			if (typeof value === "function") node.addEventListener(name, name === "click" ? single(value) : value);
			else if (value === true) node.setAttribute(name, "");
			else if (value !== false && value != null) node.setAttribute(name, value);
		}
		for (const child of children.flat(2)) if (child != null && child !== false) node.append(child);
		return node;
	};

export const h = maker();
export const svg = maker("http://www.w3.org/2000/svg");

export function table(kind, rows, heads) {
	const line = (cells, tag) =>
		h(
			"tr",
			cells.map((cell) => (cell?.localName === "td" ? cell : h(tag, cell))),
		);
	return h(
		`table.${kind}`,
		heads && h("thead", line(heads, "th")),
		h(
			"tbody",
			rows.map((row) => line(row, "td")),
		),
	);
}

export const stylesheet = (href) =>
	new Promise((done) => document.head.append(h("link", { rel: "stylesheet", href, load: done, error: done })));

// Color the nth of several series.
export function tinted(node, place) {
	const hue = [185, 275, 75, 335, 135, 235, 45][place % 7];
	node.style.color = `light-dark(oklch(0.56 0.13 ${hue}), oklch(0.76 0.12 ${hue}))`;
	return node;
}

// Text with `code` in it.
export const withCode = (text) =>
	sentence(text)
		.split("`")
		.map((part, at) => (at % 2 ? h("code", part) : part));

// -- API requests

export class Refused extends Error {
	constructor(status, answer) {
		super(answer.error ?? `the console returned HTTP ${status}`);
		this.status = status;
		this.answer = answer;
	}
}

// Values must be percent-encoded: key names already are; other text needs `encode`.
export function get(path, params = {}, signal) {
	const query = Object.entries(params).filter(([, value]) => value != null && value !== false);
	return request(`${path}?${query.map(([name, value]) => `${name}=${value}`).join("&")}`, { signal });
}

export const post = (path, body) => request(path, { method: "POST", body: JSON.stringify(body) });

let run; // ID of this page's console process; a later one may show another cluster

// A `quiet` request never leaves the page or asks the user to sign in.
export async function request(path, { quiet, ...options }) {
	const key = localStorage.entry ?? "";
	run ||= key.split(".")[0];
	if (!key.startsWith(run)) return new Promise(() => quiet || location.replace("/"));
	let response;
	try {
		response = await fetch(`api/${path}`, { headers: { "x-console-key": key }, ...options });
	} catch (error) {
		if (error.name === "AbortError") throw error;
		throw new Refused(0, { error: "cannot reach the console; restart it with `quorate console`" });
	}
	const answer = await response.json().catch(() => ({}));
	options.signal?.throwIfAborted();
	if (answer.outage) dispatchEvent(new CustomEvent("sampled", { detail: answer.outage }));
	const refused = new Refused(response.status, answer);
	if (!quiet && (answer.locked || answer.denied)) dispatchEvent(new CustomEvent("refused", { detail: refused }));
	if (response.ok) return answer;
	throw refused;
}

export const reloadKeys = () => dispatchEvent(new Event("changed"));

// -- Keys are bytes, so they are percent-encoded except on screen

export function readable(name) {
	let text;
	try {
		text = decodeURIComponent(name);
	} catch {
		text = name.replace(/%([0-9A-F]{2})/g, (_, hex) =>
			hex < "80" ? String.fromCharCode(parseInt(hex, 16)) : `\\x${hex.toLowerCase()}`,
		);
	}
	return text.replace(/\p{C}/gu, (letter) => `\\u{${letter.codePointAt(0).toString(16)}}`);
}

// A name on one line. If it does not fit, it loses its middle and keeps its last `kept` characters.
// `show` renders a part of it. A split would reorder right-to-left text, or detach a combining mark.
export function shortened(text, kept, show = (from, to) => text.slice(from, to)) {
	const end = new RegExp(`(?!\\p{M})[^\\p{sc=Arab}\\p{sc=Hebr}]{0,${kept}}$`, "u");
	const at = text.search(end);
	return h("div.name", h("span", show(0, at)), h("span", show(at)));
}

// Matches the server's encoding.
export const encode = (text) => encodeURI(text).replace(/[?&=+#]/g, encodeURIComponent);

// The enclosing level. A leading slash is not a level.
export function parent(name) {
	const end = name.slice(0, -1).lastIndexOf("/") + 1;
	return end > 1 ? name.slice(0, end) : "";
}

// Shell quoting: $'\xff' for non-text bytes, and -- before a leading dash.
export function quoted(name) {
	if (name.includes("%00")) throw new Refused(0, { error: "the key contains a NUL byte, which a shell cannot pass" });
	if (name[0] === "-") return `-- ${quoted(`%2D${name.slice(1)}`)}`;
	try {
		const text = decodeURIComponent(name);
		if (/^[\w/.:@,=+-]+$/.test(text)) return text;
		if (!/\p{C}/u.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
	} catch {
		// not UTF-8
	}
	const bytes = name.replace(/[\\']/g, "\\$&").replace(/%([0-9A-F]{2})/g, "\\x$1");
	return `$'${bytes}'`;
}

// -- Numbers

export const count = (number) => number.toLocaleString("en");

export function bytes(size) {
	if (size < 1000) return `${size} B`;
	const power = Math.min(Math.floor(Math.log10(size) / 3), 5);
	const scaled = size / 1000 ** power;
	return `${scaled < 10 ? scaled.toFixed(1) : Math.round(scaled)} ${" kMGTP"[power]}B`;
}

export function seconds(time) {
	for (const [unit, name] of [
		[86400, "d"],
		[3600, "h"],
		[60, "min"],
	])
		if (time >= unit) return `${Math.round(time / unit)} ${name}`;
	if (time >= 1 || !time) return `${+time.toFixed(1)} s`;
	return `${+(time * 1000).toPrecision(2)} ms`;
}

export const clock = (time = Date.now() / 1000) => new Date(time * 1000).toLocaleTimeString("en-GB");

export const plural = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

// -- Messages and dialogs

let fading;

export function toast(text, action, act) {
	const note = document.querySelector(".toast");
	const end = () => note.hidePopover();
	note.replaceChildren(h("span", text), action ? h("button.link", { click: () => (end(), act()) }, action) : "");
	end();
	note.showPopover(); // above any open dialog
	clearTimeout(fading);
	fading = setTimeout(end, action ? 20000 : 3000 + 60 * note.textContent.length);
}

export const facts = (...all) =>
	h(
		"p.facts",
		all.filter(Boolean).map((fact) => h("span", fact)),
	);

export const empty = (title, text, more) => h("div.empty", { role: "status" }, h("h2", title), h("p", text), more);

export const failure = (error, again) =>
	empty(
		error.status === 403 ? "Permission denied" : "Request failed",
		sentence(error.message.replace(/^permission denied: /, "")),
		again && error.status !== 403 && h("button", { click: again }, "Retry"),
	);

export const sentence = (text) =>
	text.replace(/^[a-z](?=[a-z]* )/, (letter) => letter.toUpperCase()) + (/[.!?]$/.test(text) ? "" : ".");

export function dialog(title, ...children) {
	const leave = () => box.dispatchEvent(new Event("cancel", { cancelable: true })) && box.close();
	// A page can cancel only the first Escape, unless it handles the key itself.
	const keydown = (event) => event.key === "Escape" && (event.preventDefault(), leave());
	const close = h("button.icon", { "aria-label": "Close", click: leave }, "✕");
	const box = h("dialog", { close: () => box.remove(), keydown }, h("h2", title), children, close);
	document.body.append(box);
	box.showModal();
	return box;
}
