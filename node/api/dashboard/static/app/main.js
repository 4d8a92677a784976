// The root component: shows the login page or the dashboard.

import { Shell } from "../components/shell.js";
import { LoginPage } from "../pages/login.js";
import { replaceLocation, route } from "./router.js";
import { session, startSession } from "./session.js";
import { component, h, watch } from "./vue.js";

/** Start a session, after removing any login code from the address bar and the history. */
function start() {
  const isLoginLink = route.segments[0] === "login";
  const code = isLoginLink ? route.query.code : "";
  if (isLoginLink) replaceLocation("#/");
  startSession(code);
}

export const App = component([], () => {
  start();
  watch(
    () => route.segments[0],
    (section) => section === "login" && start(),
  );
  return () => (session.isChecking ? null : h(session.user ? Shell : LoginPage));
});
