// Volumes, the services that mount them and the nodes that hold their data.

import { failoverOf, findNode } from "../app/cluster.js";
import { bytes, matches, serviceName } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { nodeLink } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { badge, empty, link, linkToService, loaded, muted, none, notice } from "./basics.js";
import { table } from "./table.js";

const nameOf = (volume) => serviceName(`${volume.project}/${volume.name}`);
const isAway = (location) => location.lost_at_ms || findNode(location.node)?.state === "failed";

function poolOf({ project, name }) {
  const failover = failoverOf(project);
  return failover?.volumes.includes(`${project}/${name}`) ? failover : null;
}

function health(volume) {
  const { locations, mounts } = volume;
  if (poolOf(volume) && !poolOf(volume).is_history_only) return poolOf(volume).condition;
  if (locations.some((one) => one.postgres_role === "primary" && !isAway(one))) {
    return locations.some(isAway) ? { label: "Standby missing", tone: "warn" } : { label: "Replicated", tone: "good" };
  }
  if (locations.some((one) => one.lost_at_ms)) return { label: "Data lost", tone: "bad" };
  if (locations.some((one) => findNode(one.node)?.state === "failed"))
    return { label: "Node unreachable", tone: "bad" };
  return mounts.length > 0 ? { label: "In use", tone: "good" } : { label: "Unused", tone: "muted" };
}

function nodes(volume) {
  const { locations, is_shared } = volume;
  if (is_shared) return "Shared";
  const location = (one) =>
    el(
      "div",
      link(nodeLink(one.node), one.node_name),
      one.postgres_role && muted(` ${one.postgres_role}`),
      one.lost_at_ms && muted(" (lost)"),
    );
  const standby = (one) => el("div", link(nodeLink(one.node), one.node_name), muted(" standby"));
  return locations.length > 0 ? [locations.map(location), poolOf(volume)?.standbys.map(standby)] : none();
}

function users({ mounts }) {
  const user = (one) =>
    el(
      "div",
      linkToService(one.service),
      el("span.mono.muted", ` ${one.target}${one.read_only ? " (read-only)" : ""}`),
    );
  return mounts.length > 0 ? mounts.map(user) : none();
}

function sizes({ locations, measured }) {
  const size = ({ node }) => measured.find((one) => one.node === node)?.size_bytes ?? null;
  return locations.map(size);
}

const lines = (values, show) =>
  values.length > 0 ? values.map((value) => el("div", value === null ? none() : show(value))) : none();

const COLUMNS = [
  {
    title: "Volume",
    sort: nameOf,
    cell: (one) => [el("strong", nameOf(one)), one.path && el("div.detail.mono", one.path)],
  },
  { title: "Status", sort: (one) => health(one).label, cell: (one) => badge(health(one)) },
  { title: "Type", kind: "wide", cell: (one) => (one.path ? "Bind mount" : "Volume") },
  { title: "Node", cell: nodes },
  {
    title: "Size",
    kind: "number",
    sort: (one) => -Math.max(0, ...sizes(one)),
    cell: (one) => lines(sizes(one), bytes),
  },
  { title: "Mounted by", kind: "wide", cell: users },
];

/** Add the nodes' measurements, which also find the volumes and locations that no replica pins. */
function withMeasurements(volumes, measured) {
  const rows = new Map(measured.map((one) => [nameOf(one), { ...one, measured: one.locations }]));
  for (const one of volumes) {
    const found = rows.get(nameOf(one))?.measured ?? [];
    rows.set(nameOf(one), { ...one, locations: one.locations.length > 0 ? one.locations : found, measured: found });
  }
  return [...rows.values()];
}

export const VolumeTable = component(["project", "search"], (props) => {
  const volumes = usePoll(() => "/v1/volumes", 5000);
  const measured = usePoll(() => "/v1/volumes?sizes=true", 30_000); // the nodes walk every file for this
  const text = (one) =>
    [
      nameOf(one),
      one.path,
      ...one.mounts.map(({ service }) => service),
      ...one.locations.map(({ node_name }) => node_name),
    ].join(" ");

  function content(reply) {
    const rows = withMeasurements(reply.volumes, measured.data?.volumes ?? []).filter(
      (one) => !props.project || one.project === props.project,
    );
    if (rows.length === 0) return empty("No volumes", "No service stores data.");
    return [
      measured.error && notice("warn", `Cannot measure the sizes: ${measured.error.message}`),
      measured.data?.unreachable?.length > 0 &&
        notice("warn", `No sizes from ${measured.data.unreachable.join(", ")}.`),
      table(
        COLUMNS,
        rows.filter((one) => matches(text(one), props.search)),
        empty("No volumes match"),
        { rowKey: nameOf },
      ),
    ];
  }

  return () => loaded(volumes, content);
});
