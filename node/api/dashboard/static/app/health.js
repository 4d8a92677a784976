// The status label and color of projects, services, replicas and nodes.

import { capitalize } from "./format.js";

const state = (label, tone) => ({ label, tone });

/** Tones from most to least urgent. */
export const URGENCY = { bad: 0, warn: 1, info: 2, good: 3, muted: 4 };
export const SEVERITY_TONES = { error: "bad", warning: "warn", info: "info" };

export const needsAttention = ({ tone }) => tone === "bad" || tone === "warn";

const FAILOVER_TONES = { protected: "good", partial: "warn", unprotected: "warn", down: "bad", unneeded: "muted", history: "muted" };

const PROTECTION_LABELS = { protected: "Protected", partial: "Partly protected", unprotected: "Not protected" };

export function protectionHealth({ level }) {
  return state(PROTECTION_LABELS[level] ?? PROTECTION_LABELS.unprotected, level === "protected" ? "good" : "warn");
}

export function failoverHealth(failover) {
  // Other states, such as "down" or "switching", say more than "Not protected" does.
  if (failover.protection && failover.state in PROTECTION_LABELS) return protectionHealth(failover.protection);
  const label = failover.is_history_only && failover.state === "unprotected" ? "No history" : capitalize(failover.state);
  return state(label, FAILOVER_TONES[failover.state] ?? "info");
}

export function serviceHealth(service, hasErrorAlert, failover) {
  const { rollout, ready, replicas } = service;
  if (service.is_stopped) return state("Stopped", "muted");
  if (service.has_lost_data) return state("Data lost", "bad");
  if (service.is_job && rollout.state === "failed") return state("Failed", "bad");
  if (isDown(service, hasErrorAlert, failover)) return state("Down", "bad");
  if (service.degraded || hasErrorAlert) return state("Degraded", "bad");
  if (rollout.state === "failed") return state("Rollout failed", "bad");
  if (rollout.state === "awaiting") return state("Awaiting promotion", "info");
  if (rollout.is_paused) return state("Paused", "warn");
  if (service.blocked) return state("Blocked", "warn");
  if (service.is_job && service.allocations.some(({ phase }) => phase === "running")) return state("Running", "info");
  if (rollout.state === "progressing") return state(rollout.is_way_back ? "Rolling back" : "Deploying", "info");
  if (service.schedule) return state("Scheduled", "muted");
  if (service.is_job) return jobHealth(service.allocations);
  if (service.sleeps) return state("Sleeping", "muted");
  if (replicas === 0) return state("Scaled to zero", "muted");
  if (service.postgres?.problem) return state("Cannot fail over", "warn");
  if (ready < replicas) return state("Partly ready", "warn");
  if (failover?.state === "unprotected" && !failover.is_history_only) return state("Cannot fail over", "warn");
  return state("Healthy", "good");
}

/** A service that should run but serves nothing is down, unless it is starting and nothing has gone wrong. */
function isDown(service, hasErrorAlert, failover) {
  const { rollout, ready, replicas } = service;
  if (service.schedule || service.is_job || service.sleeps || replicas === 0) return false;
  const hasFailed = service.degraded || hasErrorAlert || service.blocked || rollout.is_paused;
  if (rollout.state === "progressing" && !hasFailed) return false;
  return ready === 0 || service.postgres?.accepts_writes === false || failover?.state === "down";
}

/** A scheduled service is as healthy as its last run. */
export function healthWithRuns({ health, schedule, is_stopped }, [last]) {
  return schedule && !is_stopped && last?.health.tone === "bad" ? state("Last run failed", "bad") : health;
}

function jobHealth(replicas) {
  if (replicas.some((replica) => replica.phase === "failed")) return state("Failed", "bad");
  return replicas.every((replica) => replica.phase === "completed") ? state("Completed", "muted") : state("Running", "info");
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

/** Count every replica that should run, also those of a failing update beside the old ones, and those of failed jobs. */
export function replicaCounts(services) {
  const counts = { total: 0, ready: 0, failing: 0 };
  for (const service of services) {
    const tones = service.allocations.filter(({ desired }) => desired === "running").map((replica) => replicaHealth(replica).tone);
    const counted = tones.filter((tone) => (service.is_job ? tone === "bad" : tone !== "muted"));
    const unplaced = service.is_job ? 0 : Math.max(0, service.replicas - Math.max(tones.length, service.ready));
    counts.total += counted.length + unplaced;
    counts.ready += counted.filter((tone) => tone === "good").length;
    counts.failing += counted.filter((tone) => tone === "bad").length;
  }
  return counts;
}

/** The health of the most urgent service. A project with a stopped service is not called healthy. */
export function projectHealth(services) {
  const [worst] = services.map(({ health }) => health).sort((a, b) => URGENCY[a.tone] - URGENCY[b.tone]);
  if (needsAttention(worst)) return state("Needs attention", worst.tone);
  if (worst.tone === "info" || !services.some((service) => service.is_stopped)) return worst;
  const isIdle = (service) => service.is_stopped || (service.is_job && !service.schedule);
  return state(services.every(isIdle) ? "Stopped" : "Partly stopped", "muted");
}

export function nodeHealth(node) {
  if (node.state === "failed") return state("Failed", "bad");
  if (node.state === "suspect") return state("Suspect", "warn");
  if (node.state !== "alive") return state(capitalize(node.state), "muted");
  return node.availability === "active" ? state("Ready", "good") : state(capitalize(node.availability), "warn");
}
