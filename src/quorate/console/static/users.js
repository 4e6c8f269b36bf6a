// The Users page.

import { failure, get, h, readable, table } from "./dom.js";
import { head } from "./main.js";

class Users extends HTMLElement {
	async show() {
		const top = head("Users and roles", () => "user list");
		try {
			const { enabled, users, roles } = await get("users");
			const open =
				enabled === false &&
				h(
					"p.note",
					"Authentication is not enabled: any client can read and write all keys. To enable it, run ",
					h("code", "etcdctl user add root"),
					", then ",
					h("code", "etcdctl auth enable"),
				);
			const of = ({ name, permissions }) =>
				name === "root"
					? "all permissions"
					: permissions.length
						? permissions.map(permission)
						: "no permissions";
			this.replaceChildren(
				top,
				open || "",
				h(
					"div.halves",
					list("Users", "Roles", users, ({ roles }) => roles.join(", ") || "no roles"),
					list("Roles", "Permissions", roles, of),
				),
			);
		} catch (error) {
			this.replaceChildren(
				top,
				failure(error, () => this.show()),
			);
		}
	}
}

function list(title, column, all, of) {
	const rows = all.map((each) => [h("b", each.name), of(each)]);
	const body = rows.length ? table("plain", rows, ["Name", column]) : h("p.note", `No ${title.toLowerCase()}`);
	return h("section", h("h2", title), body);
}

function permission({ kind, scope, key, end }) {
	const [from, to] = [key, end].map((name) => h("code", readable(name ?? "")));
	const where = {
		all: "all keys",
		key: from,
		prefix: [from, "…"],
		range: end === "%00" ? [from, " and all later keys"] : [from, " up to ", to],
	};
	return h("div", `${kind} `, where[scope]);
}

customElements.define("page-users", Users);
