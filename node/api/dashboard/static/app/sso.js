// The browser's part of single sign-on: leave for the provider, and finish the sign-in on return.

import { ApiError, request, withQuery } from "./api.js";
import { replaceLocation } from "./router.js";

// Session storage belongs to one tab, so only the tab that began a sign-in can finish it.
const ATTEMPT_KEY = "orca.sign-in";
const REDIRECT_PATH = "/ui/sso";
const SCOPE_HINT = "an admin can allow each `--scope` for this client there, or run `orca sso set --reset scope`";
const redirectUri = location.origin + REDIRECT_PATH;

export const isBackFromProvider = () => location.pathname === REDIRECT_PATH;

export async function leaveForProvider() {
  const path = withQuery("/v1/sso/authorization", { redirect_uri: redirectUri });
  const { url, state, secret } = await request("GET", path, { credential: null });

  sessionStorage.setItem(ATTEMPT_KEY, JSON.stringify({ state, secret, page: location.hash }));
  location.assign(url);
}

/** Exchange the provider's code for a session, and go back to the page at which the sign-in began. */
export async function finishSignIn() {
  const response = Object.fromEntries(new URLSearchParams(location.search));
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT_KEY));
  sessionStorage.removeItem(ATTEMPT_KEY);
  replaceLocation(`/ui${attempt?.page ?? ""}`);

  // The state comes first, so that a stranger's link cannot put its own error text on this page.
  if (!attempt || response.state !== attempt.state) {
    throw new ApiError(400, { message: "this sign-in did not begin in this tab", hint: "sign in again" });
  }
  if (!response.code) {
    const reason = response.error_description ?? response.error ?? "it sent no code";
    const hint = response.error === "invalid_scope" ? SCOPE_HINT : "";
    throw new ApiError(400, { message: `the provider did not sign you in: ${reason}`, hint });
  }

  const fields = { redirect_uri: redirectUri, secret: attempt.secret, state: response.state, code: response.code };
  return request("POST", "/v1/sso/session", {
    body: JSON.stringify(fields),
    type: "application/json",
    credential: null,
  });
}
