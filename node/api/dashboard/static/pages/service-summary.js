// A service's rollout, replicas and settings.

import { projectPath, withQuery } from "../app/api.js";
import { isWanted } from "../app/cluster.js";
import { bytes, capitalize, count, cpu, printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { component, el } from "../app/vue.js";
import { badge, card, facts, loaded, muted, notice, time, withCode } from "../components/basics.js";
import { postgresCard } from "../components/postgres-card.js";
import { replicaTable } from "../components/replica-table.js";
import { routeLink } from "../components/route-link.js";
import { scheduleCard } from "../components/schedule-card.js";
import { actionButton } from "../components/service-actions.js";

const ROLLOUT_STATES = {
  progressing: { label: "In progress", tone: "info" },
  awaiting: { label: "Awaiting promotion", tone: "info" },
  completed: { label: "Completed", tone: "good" },
  failed: { label: "Failed", tone: "bad" },
};

function progress(service) {
  const { rollout } = service;
  const wanted = service.allocations.filter(isWanted);
  // A completed rollout keeps replicas of earlier revisions if their settings did not change.
  const updated = wanted.filter((replica) => rollout.state === "completed" || replica.revision === rollout.revision);
  const ready = updated.filter(
    (replica) => replica.silent_ms === null && (replica.is_ready || replica.phase === "completed"),
  ).length;
  const parts = [
    [ready, "ready", "good"],
    [updated.length - ready, "not ready", rollout.state === "progressing" ? "info" : "bad"],
    [wanted.length - updated.length, "on an earlier revision", "muted"],
    [service.replicas - wanted.length, "not placed", "warn"],
  ].filter(([size]) => size > 0);
  const range = {
    role: "progressbar",
    "aria-label": "Ready replicas",
    "aria-valuenow": ready,
    "aria-valuemax": service.replicas,
  };
  return [
    el(
      "div.progress",
      range,
      parts.map(([size, label, tone]) => el("span", { key: label, class: tone, style: { flexGrow: size } })),
    ),
    el(
      "ul.legend",
      parts.map(([size, label, tone]) => el("li", el("span.dot", { class: tone }), `${size} ${label}`)),
    ),
  ];
}

function rolloutCard(service) {
  const { rollout } = service;
  const title = rollout.is_way_back ? "Automatic rollback" : "Rollout";
  const body = el(
    "div.card-body",
    el("div.row", el("strong", `Revision ${rollout.revision}`), muted("started ", time(rollout.started_at_ms))),
    !service.schedule && progress(service),
    rollout.message && el("p", withCode(printable(rollout.message))),
    rollout.state === "awaiting" && el("div.row", actionButton(service, "promote", "primary")),
    rollout.state === "progressing" && el("div.row", actionButton(service, rollout.is_paused ? "resume" : "pause")),
  );
  return card(
    title,
    body,
    badge(rollout.is_paused ? { label: "Paused", tone: "warn" } : ROLLOUT_STATES[rollout.state]),
  );
}

function detailsCard(service, { resources = {}, mounts = [], deploy = {} }) {
  const limits = [
    resources.cpu_milli && `${cpu(resources.cpu_milli)} CPU`,
    resources.memory_bytes && `${bytes(resources.memory_bytes)} memory`,
    resources.gpu && count(resources.gpu.count ?? 1, "GPU"),
  ];
  const list = facts([
    ["Runtime", service.runtime === "wasm" ? "WebAssembly" : "Container"],
    [
      "Digest",
      service.image_digest && el("span.mono", { title: service.image_digest }, service.image_digest.slice(0, 19)),
    ],
    ["Strategy", capitalize(deploy.strategy ?? "rolling")],
    ["Limits", limits.filter(Boolean).join(", ") || "None"],
    ["Routes", service.routes.map((route) => el("div", routeLink(route)))],
    ["Mounts", mounts.map((mount) => el("div.mono", `${mount.source || "tmpfs"} → ${mount.target}`))],
  ]);
  return card("Details", el("div.card-body", list));
}

export const SummaryTab = component(["service", "spec"], (props) => {
  const stats = usePoll(() => withQuery("/v1/stats", { service: props.service.id }), 5000);
  const project = usePoll(() => props.service.schedule && projectPath(props.service.project));
  const ownSchedule = ({ schedules }) =>
    schedules.filter(({ service }) => service === props.service.id).map(scheduleCard);
  return () => [
    [...new Set([props.service.blocked, props.service.postgres?.problem])].map(
      (text) => text && notice("warn", withCode(text)),
    ),
    el("div.columns", rolloutCard(props.service), detailsCard(props.service, props.spec)),
    props.service.postgres && postgresCard(props.service.postgres),
    props.service.schedule
      ? loaded(project, ownSchedule)
      : card("Replicas", replicaTable(props.service.allocations, stats.data?.stats ?? [])),
  ];
});
