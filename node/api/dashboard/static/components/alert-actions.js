// The dialogs that acknowledge, silence and fix alerts.

import { get, post, request, servicePath } from "../app/api.js";
import { capitalize } from "../app/format.js";
import { el } from "../app/vue.js";
import { alertTitle } from "./alert-list.js";
import { field, openDialog } from "./dialog.js";
import { confirmRollback } from "./service-actions.js";

const DURATIONS = [
  [3600, "1 hour"],
  [14_400, "4 hours"],
  [86_400, "1 day"],
  [604_800, "1 week"],
];

const acknowledge = (alert, reason) => post("/v1/alerts/ack", { alerts: [alert.id], reason });

export function confirmAcknowledge(alert) {
  openDialog({
    title: "Acknowledge this alert?",
    body: () => [
      el("p", "Others see that you are working on it."),
      field("Note (optional)", el("input", { name: "reason" })),
    ],
    confirm: "Acknowledge",
    done: "Alert acknowledged",
    run: ({ reason }) => acknowledge(alert, reason),
  });
}

export function confirmSilence(alert) {
  const scope = alert.service ? { service: alert.service } : { node: alert.node };
  openDialog({
    title: "Silence this alert",
    body: () => [
      el("p", "No notifications are sent for ", el("strong", alertTitle(alert)), ". The alert stays visible."),
      field("Reason", el("input", { name: "reason", required: true })),
      field(
        "Duration",
        el(
          "select",
          { name: "ttl" },
          DURATIONS.map(([value, text]) => el("option", { value }, text)),
        ),
      ),
    ],
    confirm: "Silence",
    done: "Alert silenced",
    run: ({ reason, ttl }) => post("/v1/silences", { ...scope, rule: alert.rule, reason, ttl_s: Number(ttl) }),
  });
}

export function confirmEndSilence(silence) {
  openDialog({
    title: "End this silence?",
    body: () => el("p", "Notifications resume for the alerts that it matches."),
    confirm: "End silence",
    done: "Silence ended",
    run: () => request("DELETE", `/v1/silences/${encodeURIComponent(silence.id)}`),
  });
}

const REMEDIES = {
  scale: ({ service, replicas }) => post(servicePath(service, "/scale"), { replicas }),
  start: ({ service }) => post(servicePath(service, "/start")),
  restart: ({ service }) => post(servicePath(service, "/restart")),
  "raise-memory": async ({ service, memory_bytes }, note) => {
    // With the ticket first, a change after this read is not overwritten.
    const { ticket } = await request("POST", "/v1/deploy-tickets");
    const { spec } = await get(servicePath(service, "?consistency=linearizable"));
    const raised = { ...spec, resources: { ...spec.resources, memory_bytes } };
    return post("/v1/deploys", { specs: [raised], keep_images: true, note, ticket });
  },
};

/** The alert is not acknowledged, because it still needs attention if the remedy does not help. */
export function confirmRemedy(alert, remedy) {
  if (remedy.action === "rollback") {
    confirmRollback({ id: remedy.service, earlier_revisions: [remedy.revision] }, remedy.revision);
    return;
  }

  const note = `dashboard fix of ${alert.id}: ${remedy.text}`;
  openDialog({
    title: remedy.is_guess ? "Try this? It is only a guess." : "Apply this fix?",
    body: () => [el("p", el("strong", capitalize(remedy.text))), el("p", capitalize(remedy.because))],
    confirm: "Apply fix",
    done: "Change started. Check that the service recovers.",
    isDestructive: true,
    run: () => REMEDIES[remedy.action](remedy, note),
  });
}
