// The age of the data on screen, and warnings when the node is unreachable or cut off from its cluster.

import { cluster, nodeName } from "../app/cluster.js";
import { duration, now } from "../app/format.js";
import { component, el } from "../app/vue.js";

const STALE_MS = 15_000;

/** The time since the leader last confirmed the state that is shown. */
const ageMs = () => now.value - cluster.status.receivedAt + cluster.status.data.observation.age_ms;

export const ConnectionStatus = component([], () => () => {
  const { data, error } = cluster.status;
  const [label, tone] = error
    ? ["Disconnected", "bad"]
    : !data
      ? ["Connecting", "muted"]
      : ageMs() > STALE_MS
        ? ["Stale", "warn"]
        : ["Live", "good"];
  return el(
    "span.connection",
    el("span.dot", { class: tone }),
    label,
    data && el("span.muted", `updated ${duration(ageMs())} ago`),
  );
});

function problem() {
  const { data, error } = cluster.status;
  if (!data) return "";
  const node = nodeName(data.observation.observer);
  const age = `The data shown is ${duration(ageMs())} old.`;
  if (error) return `Connection to ${node} lost. ${age} Retrying…`;
  if (cluster.quorum.data?.has_quorum === false) {
    return `${node} cannot reach a majority of voters. Replicas keep running, but changes will fail. ${age}`;
  }
  return data.observation.age_ms > STALE_MS ? `${node} has not heard from the leader. ${age}` : "";
}

export const ConnectionBanner = component(
  [],
  () => () => (problem() ? el("div.banner", { role: "status" }, problem()) : null),
);
