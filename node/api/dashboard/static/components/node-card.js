// A node with its role, load and replicas.

import { count, duration, serviceName } from "../app/format.js";
import { nodeHealth, replicaHealth, URGENCY } from "../app/health.js";
import { nodeLink, serviceLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, link, meter, muted, tag } from "./basics.js";

const CHIPS_MAX = 14;
const ROLES = { leader: "Leader", voter: "Voter", learner: "Learner", none: "Worker" };

export const roleTag = (node) => el("span.tag", { class: { accent: node.role === "leader" } }, ROLES[node.role]);

function chip({ replica, health }) {
  const title = `${serviceName(replica.service)}: ${health.label}`;
  return el(
    "a.chip",
    { key: replica.id, class: health.tone, href: serviceLink(replica.service), title },
    `${serviceName(replica.service)}.${replica.slot + 1}`,
  );
}

export function nodeCard(node, usage) {
  const replicas = node.replicas.map((replica) => ({ replica, health: replicaHealth(replica) }));
  replicas.sort((a, b) => URGENCY[a.health.tone] - URGENCY[b.health.tone]);
  const hidden = replicas.length - CHIPS_MAX;
  const gpus = node.facts?.gpus.length ?? 0;
  const isAlive = node.state === "alive";
  return el(
    "article.node-card",
    { key: node.id },
    el(
      "div.row",
      el("a.name", { href: nodeLink(node.id) }, node.name),
      roleTag(node),
      gpus > 0 && tag(count(gpus, "GPU")),
      el("span.push", badge(nodeHealth(node))),
    ),
    isAlive &&
      usage.cpu !== undefined &&
      el(
        "div.meters",
        meter(usage.cpu, "CPU"),
        meter(usage.memory ?? 0, "Memory"),
        usage.disk !== undefined && meter(usage.disk, "Disk"),
      ),
    !isAlive && node.member && muted(`${nodeHealth(node).label} for ${duration(node.member.state_age_ms)}`),
    el(
      "div.chips",
      replicas.slice(0, CHIPS_MAX).map(chip),
      hidden > 0 && link(nodeLink(node.id), `+${hidden} more`),
      replicas.length === 0 && muted("No replicas"),
    ),
  );
}
