// Alerts with their findings.

import { withUserNames } from "../app/cluster.js";
import { capitalize, printable, serviceName } from "../app/format.js";
import { SEVERITY_TONES } from "../app/health.js";
import { alertLink } from "../app/router.js";
import { el } from "../app/vue.js";
// biome-ignore lint/correctness/noUnresolvedImports: the node generates this module
import { MANUAL_SECTIONS } from "../lib/manual.js";
import { badge, muted, tag, time, withCode, withManualLinks } from "./basics.js";

const RULE_TITLES = {
  "copy-failed": "Replica failed",
  "slow-answers": "Slow responses",
  "certificate-ends": "Certificate expiring",
  "part-failed": "Component failed",
  own: "Custom rule",
};

export const ruleTitle = (rule) => RULE_TITLES[rule] ?? capitalize(rule.replaceAll("-", " ")).replace(/^Gpu/, "GPU");
export const alertTitle = (alert) => `${ruleTitle(alert.rule)}: ${serviceName(alert.subject)}`;
export const alertTone = (alert) => (alert.state === "resolved" ? "muted" : SEVERITY_TONES[alert.severity]);

export function alertBadges(alert) {
  return [
    badge({ label: capitalize(alert.state === "resolved" ? "resolved" : alert.severity), tone: alertTone(alert) }),
    alert.acknowledged && tag("Acknowledged", `By ${withUserNames(alert.acknowledged.by)}`),
    alert.silence && tag("Silenced", alert.silence.reason),
  ];
}

/** The rules' finding, which includes the impact. An alert without one is described by its first facts. */
export function alertFinding({ summary, facts }) {
  return el("p.summary", withCode(printable(summary?.text ?? facts.slice(0, 2).join(" "))));
}

/** What a model has written, with its label. Nothing in it becomes code or a link. */
export function modelSummary(prose, isPending) {
  if (isPending) return el("p.model-summary", muted("A model is writing a summary…"));
  if (!prose) return null;
  if (!prose.text) return el("p.model-summary", muted(`The model wrote no summary: ${printable(prose.note ?? "")}`));
  const label = el("span.tag.model", `Summary by the model ${prose.model}`);
  return el("p.model-summary", label, " ", withUserNames(printable(prose.text)));
}

export function alertList(alerts) {
  const item = (alert) =>
    el(
      "li",
      { key: `${alert.id}:${alert.since_ms}`, class: alertTone(alert) },
      el(
        "div.row",
        el("a.name", { href: alertLink(alert.id, alert.state === "resolved" && alert.since_ms) }, alertTitle(alert)),
        alertBadges(alert),
        el("span.push", muted(time(alert.since_ms))),
      ),
      alertFinding(alert),
      alert.state === "firing" &&
        MANUAL_SECTIONS[alert.rule] &&
        el("p", muted("Manual: ", withManualLinks(MANUAL_SECTIONS[alert.rule]))),
    );
  return el("ul.alert-list", alerts.map(item));
}
