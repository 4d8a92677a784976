// Sign in through the provider, or with an API token.

import { request } from "../app/api.js";
import { capitalize } from "../app/format.js";
import { session, signIn } from "../app/session.js";
import { leaveForProvider } from "../app/sso.js";
import { component, el, ref, shallowRef } from "../app/vue.js";
import { errorBox, notice } from "../components/basics.js";
import { field } from "../components/dialog.js";

export const LoginPage = component([], () => {
  const ssoOrigins = shallowRef([]);
  const isLeaving = ref(false);
  const trustsLoopback = ref(false);
  document.title = "Sign in · Orca";
  request("GET", "/v1/session", { credential: null }).then(
    () => (trustsLoopback.value = true),
    () => {}, // the node requires a token
  );
  request("GET", "/v1/sso/options", { credential: null }).then(
    (options) => (ssoOrigins.value = options.dashboard_urls),
    () => {}, // signing in with a token reports an unreachable node
  );

  const showError = (error) => (session.error = error);
  const attempt = (token) => signIn(token).catch(showError);
  const hasSsoHere = () => ssoOrigins.value.includes(location.origin);

  async function useProvider() {
    isLeaving.value = true;
    await leaveForProvider().catch(showError);
    isLeaving.value = false;
  }

  function singleSignOn() {
    if (hasSsoHere()) {
      const attributes = { type: "button", disabled: isLeaving.value, onClick: useProvider };
      return el("button.button.primary", attributes, "Continue with single sign-on");
    }

    // The provider returns only to the addresses that an admin has listed.
    const [origin] = ssoOrigins.value;
    return (
      origin &&
      el("p", "Single sign-on is available at ", el("a", { href: `${origin}/ui${location.hash}` }, origin), ".")
    );
  }

  function onSubmit(event) {
    event.preventDefault();
    const token = new FormData(event.target).get("token").trim();
    if (/^orca-api-[a-z0-9-]+$/.test(token)) attempt(token);
    else session.error = { message: "this is not an API token", hint: "a token starts with `orca-api-`" };
  }

  return () =>
    el(
      "main.login",
      el(
        "form.card",
        { onSubmit },
        el("img", { src: "/ui/app/logo.svg", alt: "" }),
        el("h1", "Sign in to Orca"),
        session.error ? errorBox(session.error) : session.notice && notice("warn", `${capitalize(session.notice)}.`),
        singleSignOn(),
        el(
          "p.muted",
          hasSsoHere() ? "You can also run " : "Run ",
          el("code", "orca web"),
          " for a one-time login link, or enter an API token.",
        ),
        field(
          "API token",
          el("input", {
            name: "token",
            type: "password",
            autocomplete: "off",
            placeholder: "orca-api-…",
            required: true,
            autofocus: true,
          }),
        ),
        el(hasSsoHere() ? "button.button" : "button.button.primary", "Sign in"),
        trustsLoopback.value &&
          el("button.button", { type: "button", onClick: () => attempt(null) }, "Continue as local admin"),
        el("p.muted.small", "To create a token, run", el("br"), el("code", "orca token create --api NAME")),
      ),
    );
});
