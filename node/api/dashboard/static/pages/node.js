// One node: its hardware, load and replicas, and cordoning and draining.

import { nodePath } from "../app/api.js";
import { cluster, findNode, withUserNames } from "../app/cluster.js";
import { bytes, capitalize, cpu, serviceName } from "../app/format.js";
import { nodeHealth } from "../app/health.js";
import { linesOf, RANGES, rangeOf, seriesOf, UNITS, useSeries } from "../app/metrics.js";
import { usePoll } from "../app/polling.js";
import { hasAllProjects } from "../app/session.js";
import { component, el, h } from "../app/vue.js";
import { alertList } from "../components/alert-list.js";
import {
  badge,
  card,
  empty,
  facts,
  filterSelect,
  link,
  loaded,
  nodeText,
  notice,
  pageHeader,
  tag,
  time,
} from "../components/basics.js";
import { chart } from "../components/chart.js";
import { DiskCard } from "../components/disk-card.js";
import { nodeActions } from "../components/node-actions.js";
import { roleTag } from "../components/node-card.js";
import { LossDetails } from "../components/node-loss.js";
import { replicaTable } from "../components/replica-table.js";
import { table } from "../components/table.js";

const CHARTS = [
  ["CPU", "node_cpu_share", UNITS.share],
  ["Memory", "node_memory_bytes", UNITS.bytes],
  ["Disk", "disk_free_share", UNITS.share, (free) => 1 - free],
];
const GPU_CHARTS = [
  ["GPU utilization", "gpu_busy_share", UNITS.share],
  ["GPU memory", "gpu_memory_share", UNITS.share],
  ["GPU temperature", "gpu_celsius", UNITS.temperature],
];
const GPU_COLUMNS = [
  { title: "Model", cell: (gpu) => el("strong", gpu.model) },
  { title: "Memory", kind: "number", cell: (gpu) => bytes(gpu.memory_bytes) },
  { title: "UUID", kind: "wide mono", cell: (gpu) => gpu.id },
];

const NodeCharts = component(["node"], (props) => {
  const series = useSeries({ of: "nodes", figure: [...CHARTS, ...GPU_CHARTS].map(([, figure]) => figure) });
  const draw =
    (reply) =>
    ([title, figure, unit, convert = (value) => value]) => {
      const own = seriesOf(reply, figure).filter((one) => one.node === props.node.id);
      const lines = linesOf(own, () => props.node.name).map((line) => ({
        ...line,
        points: line.points.map(([atS, value]) => [atS, convert(value)]),
      }));
      return chart(title, lines, rangeOf(reply), unit, "The node reported no metrics.");
    };
  return () => [
    el("div.row", filterSelect("range", "Time range", RANGES)),
    loaded(series, (reply) => [
      el("div.columns.three", CHARTS.map(draw(reply))),
      props.node.facts?.gpus.length > 0 && el("div.columns.three", GPU_CHARTS.map(draw(reply))),
    ]),
  ];
});

function drainNotice(care) {
  const replicas = care.availability === "draining" ? care.left : [];
  const left = [
    ...replicas.map(({ service, slot, reason }) => `${serviceName(service)}.${slot + 1}: ${reason}`),
    ...care.volumes_left.map(({ volume, reason }) => `${volume}: ${reason}`),
  ];
  return notice(
    "warn",
    el(
      "strong",
      capitalize(care.availability),
      care.by && ` by ${withUserNames(care.by)}`,
      care.since_ms && [" ", time(care.since_ms)],
      care.reason && `: ${care.reason}`,
    ),
    left.length > 0 &&
      el(
        "ul",
        left.map((text) => el("li", nodeText(text))),
      ),
  );
}

function details({ id, facts: own, member }, care) {
  const runtime = ({ kind, is_available, version, reason }) =>
    el("div", `${kind} ${is_available ? version : `unavailable: ${reason}`}`);
  const labels = Object.entries({ ...own?.labels, ...care?.labels }).map(([name, value]) => tag(`${name}=${value}`));
  const host = facts([
    ["CPU", own && cpu(own.cpu_milli)],
    ["Memory", own && bytes(own.memory_bytes)],
    ["Architecture", own?.architecture],
    ["GPUs", own && (own.gpus.length || "None")],
    ["Runtimes", own?.runtimes.map(runtime)],
    ["Refuses work", own?.refusal],
  ]);
  const membership = facts([
    ["ID", el("span.mono", id)],
    ["Gossip address", member && el("span.mono", member.address)],
    ["Round trip", member?.rtt_ms ? `${member.rtt_ms.toFixed(1)} ms` : ""],
    ["Version", own?.version],
    ["Labels", labels.length > 0 && el("div.chips", labels)],
  ]);
  return el(
    "div.columns",
    own && card("Host", el("div.card-body", host)),
    card("Membership", el("div.card-body", membership)),
  );
}

export default component(["id"], (props) => {
  const care = usePoll(() => hasAllProjects() && nodePath(props.id));

  function content() {
    const node = findNode(props.id);
    if (!node) return empty(`Node ${props.id} not found`, link("#/nodes", "View all nodes"));
    const alerts = cluster.firing.value.filter((alert) => alert.node === node.id && !alert.service);
    return [
      pageHeader({
        title: node.name,
        parent: { href: "#/nodes", label: "Nodes" },
        status: [badge(nodeHealth(node)), roleTag(node)],
        actions: nodeActions(node),
      }),
      alerts.length > 0 && card("", alertList(alerts)),
      care.data && care.data.availability !== "active" && drainNotice(care.data),
      details(node, care.data),
      node.facts?.gpus.length > 0 && card("GPUs", table(GPU_COLUMNS, node.facts.gpus)),
      card("Replicas", replicaTable(node.replicas)),
      hasAllProjects() && h(DiskCard, { id: node.id }),
      h(LossDetails, { id: node.id }),
      hasAllProjects() && h(NodeCharts, { node }),
    ];
  }

  return () => loaded(cluster.members, content);
});
