// The dialog that signs in to the cluster, and signing out.

import { dialog, h, post, sentence } from "./dom.js";

let box;

async function become(user, password) {
	await post("sign-in", { user, password });
	localStorage.signedIn = Date.now(); // the other tabs follow, also if the user is the same
}

export const signOut = (done) => become("", "").then(done);

export function signIn(user, reason, done) {
	if (box?.open) return;
	const name = h("input", { autocomplete: "username", value: user, required: true });
	const password = h("input", { type: "password", autocomplete: "current-password" });
	const problem = h("p.problem", { role: "alert" }, reason);
	const enter = async (event) => {
		event.preventDefault();
		try {
			await become(name.value, password.value);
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
