// All nodes, with their roles, load and GPUs.

import { cluster, isVoter } from "../app/cluster.js";
import { count, matches } from "../app/format.js";
import { nodeHealth, URGENCY } from "../app/health.js";
import { useNodeUsage } from "../app/metrics.js";
import { nodeLink, route } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { badge, card, empty, loaded, meter, none, pageHeader, searchField } from "../components/basics.js";
import { roleTag } from "../components/node-card.js";
import { LossOverview } from "../components/node-loss.js";
import { table } from "../components/table.js";

// In a larger cluster, only the page of a node predicts its loss.
const PREDICTIONS_MAX = 25;

const gpusOf = (node) => node.facts?.gpus ?? [];

function gpuSummary(node) {
  const kinds = Map.groupBy(gpusOf(node), (gpu) => gpu.model);
  return kinds.size > 0 ? [...kinds].map(([kind, gpus]) => el("div", `${gpus.length} × ${kind}`)) : none();
}

function searchText(node) {
  const labels = Object.entries(node.facts?.labels ?? {}).map((pair) => pair.join("="));
  return [node.name, node.member?.address, ...labels, ...gpusOf(node).map((gpu) => gpu.model)].join(" ");
}

export default component([], () => {
  const usageOf = useNodeUsage();
  const usageColumn = (title, name) => ({
    title,
    kind: "wide",
    sort: (node) => usageOf(node.id)[name] ?? -1,
    cell: (node) => (usageOf(node.id)[name] === undefined ? none() : meter(usageOf(node.id)[name])),
  });

  return () => {
    const nodes = cluster.nodes.value;
    const columns = [
      {
        title: "Node",
        kind: "tight",
        sort: (node) => node.name,
        cell: (node) => el("a.name", { href: nodeLink(node.id) }, node.name),
      },
      { title: "Status", sort: (node) => URGENCY[nodeHealth(node).tone], cell: (node) => badge(nodeHealth(node)) },
      { title: "Role", sort: (node) => node.role, cell: roleTag },
      { title: "Replicas", kind: "number", sort: (node) => node.replicas.length, cell: (node) => node.replicas.length },
      usageColumn("CPU", "cpu"),
      usageColumn("Memory", "memory"),
      usageColumn("Disk", "disk"),
      { title: "GPUs", kind: "wide", sort: (node) => gpusOf(node).length, cell: gpuSummary },
      { title: "Address", kind: "wide mono tight", cell: (node) => node.member?.address ?? none() },
      { title: "Version", kind: "wide", cell: (node) => node.facts?.version ?? none() },
    ];
    const shown = nodes.filter((node) => matches(searchText(node), route.query.q));
    return [
      pageHeader({
        title: "Nodes",
        subtitle: `${count(nodes.length, "node")}, ${count(nodes.filter(isVoter).length, "voter")}`,
      }),
      card("", [
        el("div.toolbar", searchField("Search by name, address, label or GPU")),
        loaded(cluster.members, () => table(columns, shown, empty("No nodes match"))),
      ]),
      nodes.length > 0 && nodes.length <= PREDICTIONS_MAX && h(LossOverview),
    ];
  };
});
