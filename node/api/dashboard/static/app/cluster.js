// The cluster state that all pages share, and the views derived from it.

import { setNodeTime } from "./format.js";
import { usePoll } from "./polling.js";
import { computed, watch } from "./vue.js";

/** Polls: `status`, `members`, `quorum`, `alerts`. Computed lists: `services`, `nodes`, `firing`. */
export const cluster = {};

export const isWanted = (replica) => replica.desired === "running";
export const isVoter = (node) => node.role === "leader" || node.role === "voter";
export const findNode = (id) => cluster.nodes.value.find((node) => node.id === id || node.name === id);
export const nodeName = (id) => findNode(id)?.name ?? id;
export const failoverOf = (project) => cluster.status.data?.failover?.find((one) => one.project === project);
export const failoverOfService = ({ id }) => cluster.status.data?.failover?.find((one) => one.services.includes(id));
export const servicesOfAlert = (alert) =>
  [...new Set([alert.root_service, alert.service, ...(alert.affected ?? [])])].filter(Boolean);

/** Keep `cluster` up to date for the lifetime of the calling component. */
export function useCluster() {
  cluster.status = usePoll(() => "/v1/status");
  cluster.members = usePoll(() => "/v1/nodes");
  cluster.quorum = usePoll(() => "/v1/quorum");
  cluster.alerts = usePoll(() => "/v1/alerts", 4000);
  cluster.firing = computed(() => (cluster.alerts.data?.alerts ?? []).filter((alert) => alert.state === "firing"));
  cluster.services = computed(listServices);
  cluster.nodes = computed(listNodes);
  watch(
    () => cluster.status.data,
    (status) => status && setNodeTime(status.observation.at_ms),
  );
}

/** List the services, each with its `runs`, newest first. */
function listServices() {
  const all = (cluster.status.data?.services ?? []).map((service) => ({
    ...service,
    failover: failoverOfService(service),
    health: service.condition,
  }));
  const byOwner = Map.groupBy(all, (service) => service.run_of);
  return (byOwner.get(null) ?? []).map((service) => {
    const runs = (byOwner.get(service.id) ?? []).toSorted((a, b) => b.rollout.started_at_ms - a.rollout.started_at_ms);
    return { ...service, runs };
  });
}

/** Replace each `unix:UID` in `text` with the user's name, unless the nodes do not agree on one. */
export function withUserNames(text) {
  return text.replace(/\bunix:(\d+)\b/g, (actor, uid) => {
    if (uid === "0") return "root";
    const owners = (cluster.status?.data?.nodes ?? []).filter(({ facts }) => facts.owner_uid === Number(uid));
    const names = new Set(owners.map(({ facts }) => facts.owner_name));
    return names.size === 1 ? [...names][0] : actor;
  });
}

/** Merge what gossip, Raft and the scheduler know about each node. */
function listNodes() {
  const nodes = new Map();
  const merge = (id, name, fields) => {
    if (!nodes.has(id))
      nodes.set(id, { id, name, state: "unknown", role: "none", availability: "active", replicas: [] });
    Object.assign(nodes.get(id), fields);
  };
  for (const { facts, availability } of cluster.status.data?.nodes ?? []) {
    merge(facts.id, facts.name, { facts, availability });
  }
  for (const member of cluster.members.data?.members ?? []) {
    const isInCluster = member.id && member.state !== "removed" && (member.state !== "left" || nodes.has(member.id));
    if (isInCluster) merge(member.id, member.name, { member, state: member.state });
  }
  for (const { id, name, role } of cluster.quorum.data?.members ?? []) {
    if (role !== "none") merge(id, name, { role });
  }
  for (const service of cluster.status.data?.services ?? []) {
    for (const replica of service.allocations.filter(isWanted)) nodes.get(replica.node)?.replicas.push(replica);
  }
  return [...nodes.values()].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
}
