// The Members page: all members, or the one that `id` names.

import { bytes, count, h, stylesheet } from "./dom.js";
import { head } from "./main.js";
import { COLUMNS, follow, members, summary } from "./overview.js";

await stylesheet("members.css");

const ALL = {
	...COLUMNS,
	"DB size": ["size", bytes],
	Quota: ["quota", bytes],
	Memory: ["memory", bytes],
	Watchers: ["watchers", count],
};

const address = ({ name, endpoint, id }) => h("small.note", name && h("p", endpoint), id !== "0" && `ID ${id}`);

class Members extends HTMLElement {
	async show({ id }) {
		const title = h("span", id ? "Member" : "Members");
		const body = h("div");
		this.replaceChildren(
			head(title, () => "endpoint status --cluster -w table"),
			body,
		);
		if (id) return (await import("./member.js")).showMember(id, title, body);
		const [facts, all] = [h("div"), h("div.wide")];
		body.append(facts, all);
		follow(all, (metrics) => {
			facts.replaceChildren(summary(metrics));
			all.replaceChildren(members(metrics.members, ALL, address));
		});
	}
}

customElements.define("page-members", Members);
