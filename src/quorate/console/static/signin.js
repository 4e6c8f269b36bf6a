// The dialog that signs in to the cluster.

import { dialog, h, post, sentence } from "./dom.js";

let box;

export function signIn(user, reason, done) {
	if (box?.open) return;
	const name = h("input", { autocomplete: "username", value: user, required: true });
	const password = h("input", { type: "password", autocomplete: "current-password" });
	const problem = h("p.problem", { role: "alert" }, reason);
	const enter = async (event) => {
		event.preventDefault();
		try {
			await post("sign-in", { user: name.value, password: password.value });
			box.close();
			done();
		} catch (error) {
			problem.textContent = sentence(error.message);
		}
	};
	box = dialog(
		"Sign in to the cluster",
		h(
			"form",
			{ submit: enter },
			h("label", "User", name),
			h("label", "Password", password),
			problem,
			h("div.row", h("button.main", "Sign in")),
		),
	);
}
