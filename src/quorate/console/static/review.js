// Parts that the History tab and the dialogs of deletions share.

import { h, stylesheet } from "./dom.js";

await stylesheet("review.css");

export const when = (time) =>
	new Date(time * 1000).toLocaleString("en-GB", { dateStyle: "medium", timeStyle: "medium" });

// The last row of a dialog. Without a label, it can only be canceled.
export const choice = (button, label, click) =>
	h(
		"div.row",
		h("button", { click: ({ target }) => target.closest("dialog").close() }, "Cancel"),
		label && h(button, { click }, label),
	);
