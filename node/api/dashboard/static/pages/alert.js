// One alert: its finding, a model's summary, fixes, the incident report and causes.

import { withQuery } from "../app/api.js";
import { cluster, nodeName, servicesOfAlert, withUserNames } from "../app/cluster.js";
import { capitalize, printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { logsLink, nodeLink, route } from "../app/router.js";
import { component, computed, el } from "../app/vue.js";
import { confirmAcknowledge, confirmEndSilence, confirmRemedy, confirmSilence } from "../components/alert-actions.js";
import { alertBadges, alertFinding, alertTitle, alertTone, modelSummary } from "../components/alert-list.js";
import {
  button,
  card,
  empty,
  errorBox,
  facts,
  link,
  linkToService,
  loaded,
  pageHeader,
  tag,
  time,
  withCode,
} from "../components/basics.js";
import { reportCards, timelineCard, useReport } from "../components/incident-report.js";

const LOG_MARGIN_MS = 300_000;
// The node follows the requests behind these. Any other fault may go on long after its last event.
const REQUEST_RULES = ["error-surge", "slow-answers"];
const sentence = (text) => withCode(capitalize(printable(text)));

function actions(alert) {
  const role = "deployer";
  return [
    !alert.acknowledged && button("Acknowledge", () => confirmAcknowledge(alert), { role }),
    alert.silence
      ? button("End silence", () => confirmEndSilence(alert.silence), { role })
      : button("Silence", () => confirmSilence(alert), { role }),
  ];
}

/** The evidence in the alert itself, shown while there is no report. */
function evidenceCard(alert) {
  const observed = (alert.evidence ?? []).map(({ kind, text }) =>
    el(
      "li.evidence",
      tag(capitalize(kind.replace("-", " "))),
      el("span", { class: { mono: kind === "log" } }, printable(text)),
    ),
  );
  const stated = alert.facts.map((fact) => el("li.evidence", tag("Event"), el("span", printable(fact))));
  return card("Evidence", el("ul.items", observed, stated));
}

function causesCard(causes) {
  const item = ({ cause, because, command, advice, is_observed }) =>
    el(
      "li",
      el("div.row", tag(is_observed ? "Observed" : "Guess"), el("strong", sentence(cause))),
      because && el("p.muted", sentence(because)),
      advice && el("p", sentence(advice)),
      command && el("code.command", command),
    );
  return card("Causes", el("ol.items", causes.map(item)), el("span.muted", "A guess may be wrong"));
}

function fixesCard(alert, remedies) {
  const item = (remedy, index) =>
    el(
      "li.fix",
      el("div", el("strong", sentence(remedy.text)), el("p.muted", sentence(remedy.because))),
      button(remedy.is_guess ? "Try" : "Apply fix", () => confirmRemedy(alert, remedy), {
        role: "deployer",
        kind: index === 0 && !remedy.is_guess ? "primary" : "",
      }),
    );
  const list = ({ remedies: advised, to_try = [], reason }) => [
    advised.length === 0 && el("div.card-body", el("p", "Orca advises no action. ", withCode(printable(reason)))),
    el("ul.items", [...advised, ...to_try].map(item)),
  ];
  return card("Fix", loaded(remedies, list));
}

/** A link to what `service` logged around the time of the alert. */
function linkToLogs(alert, service, label) {
  const period = {
    hours: "custom",
    from: alert.since_ms - LOG_MARGIN_MS,
    to: alert.resolved_at_ms && alert.resolved_at_ms + LOG_MARGIN_MS,
  };
  return link(logsLink({ scope: service, ...period }), label);
}

function impactCard(alert) {
  const root = !alert.root_node && alert.root_service;
  const row = (id) => el("div.row", linkToService(id), el("span.push.small", linkToLogs(alert, id, "Logs")));
  const services = servicesOfAlert(alert);
  const list = facts([
    ["Root node", alert.root_node && link(nodeLink(alert.root_node), alert.root_node)],
    [alert.causes?.[0]?.is_observed ? "Root service" : "Suspected root", root && row(root)],
    ["Affected", services.filter((id) => id !== root).map(row)],
  ]);
  return (alert.root_node || services.length > 0) && card("Impact", el("div.card-body", list));
}

function detailsCard(alert) {
  const nodes = alert.nodes ?? (alert.node ? [alert.node] : []);
  const isMeasured = REQUEST_RULES.includes(alert.rule) && (alert.impact?.failed_share || alert.impact?.slow_share);
  const list = facts([
    ["Started", time(alert.since_ms)],
    [isMeasured ? "Last seen" : "Last event", time(alert.last_ms)],
    ["Resolved", alert.resolved_at_ms && time(alert.resolved_at_ms)],
    [
      "Nodes",
      nodes.length > 0 &&
        el(
          "span.links",
          nodes.map((id) => link(nodeLink(id), nodeName(id))),
        ),
    ],
    [
      "Acknowledged",
      alert.acknowledged &&
        [withUserNames(alert.acknowledged.by), alert.acknowledged.reason].filter(Boolean).join(": "),
    ],
    ["Silence ends", alert.silence && time(alert.silence.ends_at_ms)],
    ["Last change", alert.change && withUserNames(printable(alert.change))],
    ["Includes", alert.stands_for?.map((id) => el("div.mono", id))],
    ["Notified", alert.told?.join(", ")],
    ["ID", el("span.mono", alert.id)],
  ]);
  return card("Details", el("div.card-body", list));
}

export default component(["id"], (props) => {
  const isOccurrence = (alert) => !route.query.since || alert.since_ms === Number(route.query.since);
  // A link to a symptom leads to the alert that now includes it.
  const find = (alerts) =>
    alerts.find(({ id }) => id === props.id) ?? alerts.find((alert) => alert.stands_for?.includes(props.id));
  const firing = computed(() => find(cluster.firing.value.filter(isOccurrence)));
  const whileFiring = (path) => () => Boolean(firing.value) && withQuery(path, { alert: firing.value.id });
  const remedies = usePoll(whileFiring("/v1/alerts/remedies"), 5000);
  const history = usePoll(() => Boolean(cluster.alerts.data) && !firing.value && "/v1/alerts?resolved=true", 5000);
  const resolved = computed(
    () => history.data && (find(history.data.alerts.filter(isOccurrence)) ?? find(history.data.alerts)),
  );
  // A node reports only on the latest occurrence of an alert.
  const isLatest = (alert) => !find(cluster.firing.value) && alert === find(history.data.alerts);
  const incident = useReport(
    () => firing.value ?? (resolved.value && isLatest(resolved.value) ? resolved.value : null),
  );

  function content(alert) {
    if (!alert) return empty("Alert not found", link("#/alerts", "View all alerts"));
    const isFiring = alert.state === "firing";
    const logs = alert.service && linkToLogs(alert, alert.root_service ?? alert.service, "View logs");
    return [
      pageHeader({
        title: alertTitle(alert),
        parent: { href: "#/alerts", label: "Alerts" },
        status: alertBadges(alert),
        actions: isFiring && actions(alert),
      }),
      el(
        "section.card.headline",
        { class: alertTone(alert) },
        !isFiring && alert.summary && el("p.small", "This alert has resolved. While it fired, the diagnosis was:"),
        alertFinding(alert),
        modelSummary(alert.prose, alert.summary?.is_pending),
      ),
      el(
        "div.columns.main-side",
        el(
          "div.stack",
          firing.value && fixesCard(alert, remedies),
          incident.report
            ? reportCards(incident, logs)
            : [incident.error && errorBox(incident.error), timelineCard(alert.timeline ?? []), evidenceCard(alert)],
          alert.causes && causesCard(alert.causes),
        ),
        el("div.stack", impactCard(alert), detailsCard(alert)),
      ),
    ];
  }

  return () => {
    if (firing.value) return content(firing.value);
    return cluster.alerts.data ? loaded(history, () => content(resolved.value)) : loaded(cluster.alerts);
  };
});
