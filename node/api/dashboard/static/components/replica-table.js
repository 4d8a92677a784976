// The replicas of a service or node.

import { isWanted, nodeName } from "../app/cluster.js";
import { bytes, cpu, duration, printable, replicaName } from "../app/format.js";
import { replicaHealth, URGENCY } from "../app/health.js";
import { nodeLink, serviceLink } from "../app/router.js";
import { denial } from "../app/session.js";
import { el } from "../app/vue.js";
import { badge, empty, link, linkToService, none, time } from "./basics.js";
import { table } from "./table.js";

export const canExec = (replica) =>
  replica.runtime !== "wasm" && replica.phase === "running" && replica.silent_ms === null;

function status(replica) {
  const detail =
    replica.silent_ms === null
      ? (replica.progress?.step ?? replica.reason)
      : `last report ${duration(replica.silent_ms)} ago`;
  return [badge(replicaHealth(replica)), detail && el("div.detail", printable(detail))];
}

function shortcuts(replica) {
  const tab = (name, label) => link(serviceLink(replica.service, name, { replica: replica.id }), label);
  return el("span.links", tab("logs", "Logs"), canExec(replica) && !denial("deployer") && tab("exec", "Exec"));
}

function usageColumns(stats) {
  const usage = new Map(stats.filter((one) => !one.problem).map((one) => [one.allocation, one]));
  const column = (title, name, format) => ({
    title,
    kind: "number wide",
    sort: (replica) => usage.get(replica.id)?.[name] ?? -1,
    cell: (replica) =>
      replica.phase === "running" && usage.has(replica.id) ? format(usage.get(replica.id)[name]) : none(),
  });
  return [column("CPU", "cpu_milli", cpu), column("Memory", "memory_bytes", bytes)];
}

/** With `stats`, the table is for one service and shows nodes and usage. Without, it shows each replica's service. */
export function replicaTable(replicas, stats) {
  const owner = stats
    ? {
        title: "Node",
        sort: (one) => nodeName(one.node),
        cell: (one) => link(nodeLink(one.node), one.node_name || nodeName(one.node)),
      }
    : { title: "Service", kind: "wide", sort: (one) => one.service, cell: (one) => linkToService(one.service) };
  const columns = [
    { title: "Replica", sort: replicaName, cell: (one) => el("strong", { title: one.id }, replicaName(one)) },
    { title: "Status", sort: (one) => URGENCY[replicaHealth(one).tone], cell: status },
    owner,
    { title: "Revision", kind: "number wide", sort: (one) => one.revision, cell: (one) => one.revision },
    { title: "Restarts", kind: "number wide", sort: (one) => one.restarts, cell: (one) => one.restarts },
    ...(stats ? usageColumns(stats) : []),
    { title: "Started", kind: "wide", sort: (one) => one.started_at_ms ?? 0, cell: (one) => time(one.started_at_ms) },
    { title: "", kind: "number", cell: shortcuts },
  ];
  return table(
    columns,
    replicas.toSorted((a, b) => isWanted(b) - isWanted(a)),
    empty("No replicas"),
    { pageSize: 25 },
  );
}
