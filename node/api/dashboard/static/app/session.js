// The signed-in user: signing in and out, and what the user's role allows.

import { get, hasSecret, hasSsoSecret, rejection, request, storeSecret, useSecret } from "./api.js";
import { finishSignIn, isBackFromProvider } from "./sso.js";
import { shallowReactive, watch } from "./vue.js";

const RANKS = { viewer: 1, deployer: 2, admin: 3 };

/** `user` is null until signed in. `notice` says why the user has to sign in, and `error` why an attempt failed. */
export const session = shallowReactive({ user: null, notice: "", error: null, isChecking: true });

export const hasAllProjects = () => session.user.projects.length === 0;

/** Return why the user may not perform an action that needs `role`, or "" if they may. The node checks again. */
export function denial(role) {
  if (RANKS[session.user.role] < RANKS[role]) return `Requires the ${role} role`;
  return role === "admin" && !hasAllProjects() ? "Requires access to all projects" : "";
}

/** Exchange a login code or API token for a session. Without one, this works only if the node trusts loopback. */
export async function signIn(credential) {
  const { secret, ...user } = await request("POST", "/v1/session", { credential });
  keepSession(secret, user);
}

async function signInAfterProvider() {
  try {
    const { token, actor, role, projects } = await finishSignIn();
    // The prefix tells the node that the dashboard is using the token.
    keepSession(`orca-session-${token}`, { actor, role, projects });
  } catch (error) {
    session.error = error;
  }
}

function keepSession(secret, user) {
  storeSecret(secret);
  useSecret(secret);
  Object.assign(session, { user, notice: "", error: null });
}

export async function signOut() {
  // Forget the secret even if the node is unreachable.
  storeSecret(null);

  let notice = "";
  try {
    if (hasSecret()) await request("DELETE", hasSsoSecret() ? "/v1/sso/session" : "/v1/session");
  } catch (error) {
    if (error.status !== 401)
      notice = `this browser is signed out, but the session could not be revoked: ${error.message}`;
  }
  Object.assign(session, { user: null, notice });
}

/** Finish single sign-on, or sign in with `code`. Otherwise resume the stored session or use the node's trust in loopback. */
export async function startSession(code) {
  Object.assign(session, { user: null, error: null, isChecking: true });
  try {
    if (isBackFromProvider()) await signInAfterProvider();
    else if (code) await signIn(code);
    else session.user = await get("/v1/session");
  } catch (error) {
    const isFirstVisit = error.status === 401 && !code && !hasSecret();
    session.notice = isFirstVisit ? "" : error.message;
  }
  session.isChecking = false;
}

watch(rejection, (message) => {
  if (message && session.user) Object.assign(session, { user: null, notice: message });
});
