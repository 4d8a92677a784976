// The status label and color of replicas and nodes. Services and projects come with their `condition`.

import { capitalize } from "./format.js";

const state = (label, tone) => ({ label, tone });

/** Tones from most to least urgent. */
export const URGENCY = { bad: 0, warn: 1, info: 2, good: 3, muted: 4 };
export const SEVERITY_TONES = { error: "bad", warning: "warn", info: "info" };

export const needsAttention = ({ tone }) => tone === "bad" || tone === "warn";

const PROTECTION_LABELS = { protected: "Protected", partial: "Partly protected", unprotected: "Not protected" };

export function protectionHealth({ level }) {
  return state(PROTECTION_LABELS[level] ?? PROTECTION_LABELS.unprotected, level === "protected" ? "good" : "warn");
}

export function replicaHealth(replica) {
  if (replica.silent_ms !== null) return state("Unreachable", "bad");
  if (replica.is_unknown) return state("Unknown", "warn");
  if (replica.phase === "failed") return state("Failed", "bad");
  if (replica.phase === "completed" || replica.phase === "stopped") return state(capitalize(replica.phase), "muted");
  if (replica.desired === "stopped") return state("Stopping", "muted");
  if (replica.is_ready) return state("Ready", "good");
  if (replica.phase === "backoff") return state("Restarting", "bad");
  if (replica.health === "unhealthy") return state("Unhealthy", "bad");
  return replica.phase === "running" ? state("Not ready", "warn") : state(capitalize(replica.phase), "info");
}

export function nodeHealth(node) {
  if (node.state === "failed") return state("Failed", "bad");
  if (node.state === "suspect") return state("Suspect", "warn");
  if (node.state !== "alive") return state(capitalize(node.state), "muted");
  if (node.facts?.is_witness) return state("Witness", "good");
  return node.availability === "active" ? state("Ready", "good") : state(capitalize(node.availability), "warn");
}
