// Parts that the Leases, Clients and Audit pages share.

import { empty, failure, h, readable, sentence, stylesheet } from "./dom.js";
import { head, link } from "./main.js";

await stylesheet("lists.css");

// A page that loads once, and again on Refresh. A subclass has `heading`, `command`, `load` and `denied`,
// and may have `filters`.
export class Report extends HTMLElement {
	async show(params) {
		const request = (this.request = {});
		const again = () => this.show(params);
		const body = h("div.report", h("p.note", "Loading…"));
		this.replaceChildren(head(this.heading, () => this.command(params), h("button", { click: again }, "Refresh")), this.filters?.(params) ?? "", body);
		let parts;
		try {
			parts = await this.load(params);
		} catch (error) {
			parts = [error.answer?.denied ? empty("Permission denied", this.denied(params)) : failure(error, again)];
		}
		if (this.request === request) body.replaceChildren(...parts.flat().filter(Boolean));
	}
}

// A table. Each column is [title, kind, cell], where kind is "number", "text", or "long" for text that may wrap.
export function records(columns, rows) {
	const classes = { number: "", text: ".text", long: ".text.long" };
	const line = (row) =>
		columns.map(([title, kind, cell]) => {
			const content = cell(row);
			return h(`td${classes[kind]}`, { "data-label": title }, content ? h("div", content) : null);
		});
	const heads = columns.map(([title, kind]) => h(`th${classes[kind]}`, title));
	return h("div.wide", h("table.numbers.records", h("thead", h("tr", heads)), h("tbody", rows.map((row) => h("tr", line(row))))));
}

export const field = (label, name, value, placeholder) => h("label", label, h("input", { name, value, placeholder, autocomplete: "off" }));

// `apply` receives the values of the fields by name.
export function filters(button, apply, ...fields) {
	const submit = (event) => {
		event.preventDefault();
		apply(Object.fromEntries(new FormData(event.target)));
	};
	return h("form.filters", { submit }, fields, h("button", button));
}

// A name that the server has shortened links to the keys that start with it.
export const keyLink = ({ name, level }) => h("a.key", { href: link("keys", level ? { in: name } : { key: name }) }, readable(name), level && "…");

export const problems = (texts) => texts.map((text) => h("p.problem", sentence(text)));
