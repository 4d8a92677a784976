// A list of services with their health.

import { count, printable, serviceName } from "../app/format.js";
import { URGENCY } from "../app/health.js";
import { serviceLink } from "../app/router.js";
import { el, ref } from "../app/vue.js";
import { badge, button, none, time } from "./basics.js";
import { routeLink } from "./route-link.js";
import { table } from "./table.js";

const routeLinks = (routes) => routes.map((route, index) => [index > 0 && ", ", routeLink(route)]);
const alertRank = (service) => service.alert_rank || Number.MAX_SAFE_INTEGER;
export const byUrgency = (services) =>
  services.toSorted((a, b) => URGENCY[a.health.tone] - URGENCY[b.health.tone] || alertRank(a) - alertRank(b));

function status(service) {
  const detail = printable(
    service.blocked || service.postgres?.problem || service.failover?.problem || service.diagnosis || "",
  );
  return [badge(service.health), detail && el("div.detail.clamp.wide", { title: detail }, detail)];
}

/** The services that show all their runs instead of the last. */
const expanded = ref(new Set());

function name({ id, runs = [] }) {
  const toggle = () => expanded.value.delete(id) || expanded.value.add(id);
  const label = expanded.value.has(id) ? "Show the last run" : `Show ${count(runs.length, "run")}`;
  return el(
    "div.row",
    el("a.name", { href: serviceLink(id) }, serviceName(id)),
    runs.length > 1 && button(label, toggle, { kind: "small" }),
  );
}

const shownRuns = ({ id, runs }) => (expanded.value.has(id) ? runs : runs.slice(0, 1));

const COLUMNS = [
  { title: "Service", sort: (one) => one.id, cell: name },
  { title: "Status", sort: (one) => URGENCY[one.health.tone], cell: status },
  {
    title: "Ready",
    kind: "number",
    sort: (one) => one.ready,
    cell: (one) => (one.schedule || one.is_job ? none() : `${one.ready}/${one.replicas}`),
  },
  {
    title: "Image",
    kind: "wide",
    sort: (one) => one.workload,
    cell: (one) => el("span.mono.clamp", { title: one.workload }, one.workload),
  },
  {
    title: "Routes",
    kind: "wide",
    cell: (one) => (one.routes.length > 0 ? el("span.clamp", routeLinks(one.routes)) : none()),
  },
  { title: "Restarts", kind: "number wide", sort: (one) => one.restarts, cell: (one) => one.restarts },
  { title: "Changed", kind: "number wide", sort: (one) => -one.updated_at_ms, cell: (one) => time(one.updated_at_ms) },
];

export const serviceTable = (services, whenEmpty) => table(COLUMNS, services, whenEmpty, { nested: shownRuns });
