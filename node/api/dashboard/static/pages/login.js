// Sign in with an API token.

import { request } from "../app/api.js";
import { capitalize } from "../app/format.js";
import { session, signIn } from "../app/session.js";
import { component, el, ref, shallowRef } from "../app/vue.js";
import { errorBox, notice } from "../components/basics.js";
import { field } from "../components/dialog.js";

export const LoginPage = component([], () => {
  const error = shallowRef(null);
  const trustsLoopback = ref(false);
  document.title = "Sign in · Orca";
  request("GET", "/v1/session", { credential: null }).then(
    () => (trustsLoopback.value = true),
    () => {}, // the node requires a token
  );

  const attempt = (token) => signIn(token).catch((failure) => (error.value = failure));

  function onSubmit(event) {
    event.preventDefault();
    const token = new FormData(event.target).get("token").trim();
    if (/^orca-api-[a-z0-9-]+$/.test(token)) attempt(token);
    else error.value = { message: "this is not an API token", hint: "a token starts with `orca-api-`" };
  }

  return () =>
    el(
      "main.login",
      el(
        "form.card",
        { onSubmit },
        el("img", { src: "/ui/app/logo.svg", alt: "" }),
        el("h1", "Sign in to Orca"),
        el("p.muted", "Run ", el("code", "orca web"), " for a one-time login link, or enter an API token."),
        error.value ? errorBox(error.value) : session.notice && notice("warn", `${capitalize(session.notice)}.`),
        field("API token", el("input", { name: "token", type: "password", autocomplete: "off", placeholder: "orca-api-…", required: true, autofocus: true })),
        el("button.button.primary", "Sign in"),
        trustsLoopback.value && el("button.button", { type: "button", onClick: () => attempt(null) }, "Continue as local admin"),
        el("p.muted.small", "To create a token, run", el("br"), el("code", "orca token create --api NAME")),
      ),
    );
});
