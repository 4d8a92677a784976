// The owner and the standbys of a project that fails over, and its last takeover.

import { bytes, capitalize, dateTime, duration, nodeNow, printable } from "../app/format.js";
import { failoverHealth } from "../app/health.js";
import { nodeLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, card, facts, link, none, notice, time, withCode } from "./basics.js";
import { table } from "./table.js";

function standbyRole({ is_alive, fault, has_data, is_following }) {
  if (!is_alive) return { label: "Standby, unreachable", tone: "warn" };
  if (fault) return { label: `Standby, ${fault}`, tone: "warn" };
  if (!has_data) return { label: "Standby, no copy yet", tone: "info" };
  return is_following ? { label: "Standby", tone: "info" } : { label: "Standby, not following", tone: "warn" };
}

function lag({ behind_since_ms, is_following }) {
  if (behind_since_ms) return duration(Math.max(1000, nodeNow() - behind_since_ms));
  return is_following ? "Current" : none();
}

function lastTakeover({ at_ms, source, is_planned, is_forced, data_at_ms, failed_at_ms }) {
  if (is_planned) return [`Switched over from ${source} `, time(at_ms), ". Nothing was lost."];
  if (is_forced) return [`Forced away from ${source} `, time(at_ms), `. Any write${data_at_ms ? ` after ${dateTime(data_at_ms)}` : ""} may be lost, even a confirmed one.`];
  const endMs = failed_at_ms ?? at_ms;
  const span = data_at_ms ? `from ${dateTime(data_at_ms)} to ${dateTime(endMs + 999)}` : `shortly before ${dateTime(endMs + 999)}`;
  const loss = data_at_ms >= endMs ? "It has every write until the failure." : `Unconfirmed writes (workers, output that is not held) ${span} may be lost.`;
  return [`Took over from ${source} `, time(at_ms), `. ${loss}`];
}

const COLUMNS = [
  { title: "Node", cell: (one) => link(nodeLink(one.node), one.node_name) },
  { title: "Role", cell: (one) => [badge(one.role), one.problem && el("div.detail", printable(one.problem))] },
  { title: "Confirms responses", kind: "wide", cell: (one) => (one.is_synchronous ? "Yes" : none()) },
  { title: "Lag", kind: "number", cell: lag },
  { title: "Snapshot writes a day", kind: "number", cell: (one) => (one.daily_write_bytes ? bytes(one.daily_write_bytes) : none()) },
];

/** Everything that needs attention, the most urgent first. */
export function failoverNotices({ state, problem, warnings, excluded, is_history_only, delay_problem, protection }) {
  const lack = is_history_only ? "has no history" : "cannot fail over";
  const texts = [problem, delay_problem, ...warnings, ...excluded.map(({ volume, reason }) => `volume ${volume} ${lack}: ${reason}`)];
  // A gap without a fix of its own repeats one of the texts above.
  const gaps = (protection?.gaps ?? []).filter((gap) => gap.fix);
  texts.push(...gaps.map((gap) => `${gap.problem}; ${gap.fix}`));
  return texts.filter(Boolean).map((text) => notice(state === "down" && text === problem ? "bad" : "warn", withCode(capitalize(printable(text)))));
}

export function failoverCard(failover) {
  const role = failover.has_owner_failed ? { label: "Owner, failed", tone: "bad" } : { label: "Owner", tone: "good" };
  const owner = failover.owner ? [{ node: failover.owner, node_name: failover.owner_name, role, daily_write_bytes: failover.daily_write_bytes }] : [];
  const members = [...owner, ...failover.standbys.map((one) => ({ ...one, role: standbyRole(one) }))];
  const interval = failover.snapshot_every_s && !failover.is_history_only ? `Sent every ${failover.snapshot_every_s} s` : "";
  const details = facts([
    ["Volumes", failover.volumes.join(", ") || "None in the pool"],
    ["Unconfirmed writes", interval],
    ["In progress", capitalize(printable(failover.change))],
    ["Last change of owner", failover.takeover && lastTakeover(failover.takeover)],
  ]);
  const content = [members.length > 0 && table(COLUMNS, members, null, { rowKey: (one) => one.node }), el("div.card-body", details)];
  return card(failover.is_history_only ? "History, without failover" : "Failover", content, badge(failoverHealth(failover)));
}
