// The members of a replicated database, with their roles and lag.

import { bytes, capitalize, printable } from "../app/format.js";
import { nodeLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, card, link, none } from "./basics.js";
import { table } from "./table.js";

function role(member, primary) {
  if (member.role === "primary")
    return member.node === primary ? { label: "Primary", tone: "good" } : { label: "Former primary", tone: "warn" };
  return { label: capitalize(member.role), tone: member.lag_bytes === null ? "warn" : "info" };
}

function lag(member) {
  if (member.lag_bytes !== null) return bytes(member.lag_bytes);
  return member.role === "standby" && !member.is_streaming ? "Not streaming" : none();
}

function protection({ accepts_writes, can_fail_over }) {
  if (!accepts_writes) return { label: "No writes", tone: "bad" };
  return can_fail_over ? { label: "Can fail over", tone: "good" } : { label: "Cannot fail over", tone: "warn" };
}

export function postgresCard(postgres) {
  const columns = [
    { title: "Node", cell: (one) => link(nodeLink(one.node), one.node_name) },
    {
      title: "Role",
      cell: (one) => [badge(role(one, postgres.primary)), one.problem && el("div.detail", printable(one.problem))],
    },
    { title: "Confirms commits", kind: "wide", cell: (one) => (one.is_synchronous ? "Yes" : none()) },
    { title: "Lag", kind: "number", cell: lag },
  ];
  return card(
    "Postgres replication",
    table(columns, postgres.members, null, { rowKey: (one) => one.node }),
    badge(protection(postgres)),
  );
}
