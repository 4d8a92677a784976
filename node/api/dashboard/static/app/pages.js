// The sections of the dashboard, and the page for each URL. A page's code is loaded when it is first opened.

import { empty, errorBox } from "../components/basics.js";
import { component, el, h } from "./vue.js";

const LoadFailure = component(["id"], () => {
  window.recoverFromLoadFailure();
  return () => errorBox({ message: "cannot load this page", hint: "reload when the node is reachable" });
});

function lazy(name) {
  const load = () =>
    import(`../pages/${name}.js`).then(
      (module) => module.default,
      () => LoadFailure,
    );
  return window.Vue.defineAsyncComponent(load);
}

export const SECTIONS = [
  { path: "", label: "Overview", icon: "overview", key: "o", page: lazy("overview") },
  { path: "projects", label: "Projects", icon: "project", key: "p", page: lazy("projects"), detail: lazy("project") },
  { path: "services", label: "Services", icon: "service", key: "s", page: lazy("services"), detail: lazy("service") },
  { path: "nodes", label: "Nodes", icon: "node", key: "n", page: lazy("nodes"), detail: lazy("node") },
  { path: "routes", label: "Routes", icon: "route", key: "r", page: lazy("routes") },
  { path: "volumes", label: "Volumes", icon: "volume", key: "v", page: lazy("volumes") },
  { path: "secrets", label: "Secrets", icon: "secret", key: "k", page: lazy("secrets") },
  { path: "backups", label: "Backups", icon: "backup", key: "b", page: lazy("backups") },
  { path: "alerts", label: "Alerts", icon: "alert", key: "a", page: lazy("alerts"), detail: lazy("alert") },
  { path: "logs", label: "Logs", icon: "log", key: "l", page: lazy("logs") },
  { path: "events", label: "Events", icon: "event", key: "e", page: lazy("events") },
  { path: "access", label: "Access", icon: "person", key: "c", page: lazy("access") },
  { path: "audit", label: "Audit log", icon: "audit", key: "u", page: lazy("audit") },
  { path: "deploy", label: "Deploy", icon: "deploy", key: "d", page: lazy("deploy") },
];

export const sectionOf = (segments) => SECTIONS.find(({ path }) => path === (segments[0] ?? ""));

export function renderPage(segments) {
  const section = sectionOf(segments);
  if (section && segments.length <= 1) return h(section.page);
  if (!section?.detail) return empty("Page not found", el("a", { href: "#/" }, "Go to the overview"));
  const id = segments.slice(1, 3).join("/");
  return h(section.detail, { id, key: id });
}
