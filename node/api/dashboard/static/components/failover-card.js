// The protection of a project with its exceptions, the owner and the standbys of its data, and the switchover.

import { get, post, projectPath, withQuery } from "../app/api.js";
import { cluster } from "../app/cluster.js";
import { bytes, capitalize, latency, printable, serviceName } from "../app/format.js";
import { nodeLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, button, card, empty, facts, link, nodeText, none, notice, withCode } from "./basics.js";
import { choiceSelect, openPlanDialog } from "./plan-dialog.js";
import { table } from "./table.js";

const COLUMNS = [
  { title: "Node", cell: (holder) => link(nodeLink(holder.node), holder.node_name) },
  {
    title: "Role",
    cell: (holder) => [badge(holder.role), holder.problem && el("div.detail", printable(holder.problem))],
  },
  { title: "Confirms responses", kind: "wide", cell: (holder) => (holder.is_synchronous ? "Yes" : none()) },
  {
    title: "Snapshot writes a day",
    kind: "number wide",
    cell: (holder) => (holder.daily_write_bytes ? bytes(holder.daily_write_bytes) : none()),
  },
];

const WAIT_COLUMNS = [
  { title: "Output of", cell: (waits) => serviceName(waits.service) },
  { title: "Median wait", kind: "number", cell: (waits) => latency(waits.median_s) },
  { title: "Longest", kind: "number", cell: (waits) => latency(waits.longest_s) },
  { title: "Waits in 5 minutes", kind: "number wide", cell: (waits) => waits.count.toLocaleString("en") },
  { title: "Failed", kind: "number", cell: (waits) => (waits.failures ? waits.failures.toLocaleString("en") : none()) },
];

export const failoverNotices = ({ remarks }) =>
  remarks.map(({ text, tone }) => notice(tone, nodeText(capitalize(text))));

function confirmSwitchover({ project, owner, standbys, is_history_only }) {
  // A project with only history has no standbys, and is copied to its new owner first.
  const isCandidate = ({ id }) => (is_history_only ? id !== owner : standbys.some(({ node }) => node === id));
  const nodes = cluster.nodes.value.filter(isCandidate).map(({ id, name }) => [id, name]);
  openPlanDialog({
    title: `Switch ${project} over?`,
    choices: { to: "" },
    form: (choices) => choiceSelect(choices, "to", "New owner", [["", "Any suitable node"], ...nodes]),
    request: ({ to }) => ({ to: to || null }),
    plan: (request) => get(withQuery(projectPath(project, "/switchover/plan"), request)),
    apply: (request) => post(projectPath(project, "/switchover"), request),
    confirm: "Switch over",
    done: `Switching ${project} over`,
    isDestructive: true,
  });
}

export function failoverCard({ failover, holders, last_takeover }) {
  if (!failover) {
    const advice = "To keep volumes on standbys, deploy with `x-orca: {failover: true}`. See orca/docs/failover.md";
    return card("Protection", empty("No failover or history", withCode(advice)));
  }

  const details = facts([
    ["Volumes", failover.volumes.join(", ") || "None in the pool"],
    ["Failover", failover.is_history_only && "Off; the project only keeps history"],
    ["Unconfirmed writes", !failover.is_history_only && `Sent every ${failover.snapshot_every_s} s`],
    ["In progress", capitalize(printable(failover.change))],
    ["Last takeover", last_takeover && nodeText(last_takeover)],
  ]);
  const content = [
    failoverNotices(failover),
    table(COLUMNS, holders, null, { rowKey: (holder) => holder.node }),
    table(WAIT_COLUMNS, failover.waits, null, { rowKey: (waits) => waits.service }),
    el("div.card-body", details),
  ];
  const disabled = failover.volumes.length === 0 && "There are no volumes in the pool";
  const switchButton = button("Switch over", () => confirmSwitchover(failover), {
    role: "admin",
    kind: "small",
    disabled,
  });
  return card("Protection", content, el("div.row", badge(failover.condition), switchButton));
}
