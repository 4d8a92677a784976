// Firing and resolved alerts, and silences.

import { cluster, withUserNames } from "../app/cluster.js";
import { count, matches, serviceName } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { route } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { confirmEndSilence } from "../components/alert-actions.js";
import { digestCard, useDigest } from "../components/alert-digest.js";
import { alertList, alertTitle, ruleTitle } from "../components/alert-list.js";
import { button, card, empty, filterCheckbox, loaded, pageHeader, searchField, time } from "../components/basics.js";
import { table } from "../components/table.js";

const SHOWN_MAX = 100;

function scope({ rule, service, project, node_name }) {
  return (
    [rule && ruleTitle(rule), service && serviceName(service), project, node_name].filter(Boolean).join(" · ") ||
    "All alerts"
  );
}

const SILENCE_COLUMNS = [
  { title: "Matches", cell: (one) => el("strong", scope(one)) },
  { title: "Reason", kind: "wide", cell: (one) => one.reason },
  { title: "Created by", kind: "wide", cell: (one) => withUserNames(one.by) },
  { title: "Ends", cell: (one) => time(one.ends_at_ms) },
  {
    title: "",
    kind: "number",
    cell: (one) => button("End", () => confirmEndSilence(one), { role: "deployer", kind: "small" }),
  },
];

function list({ alerts }) {
  const found = alerts.filter((alert) =>
    matches([alertTitle(alert), alert.summary?.text, ...alert.facts].join(" "), route.query.q),
  );
  if (found.length === 0) return empty(alerts.length > 0 ? "No alerts match" : "No alerts are firing");
  const footer = el(
    "footer.pager",
    el("span.muted", `Showing ${SHOWN_MAX} of ${found.length}. Search to find the others.`),
  );
  return [alertList(found.slice(0, SHOWN_MAX)), found.length > SHOWN_MAX && footer];
}

export default component([], () => {
  const withResolved = usePoll(() => route.query.resolved && "/v1/alerts?resolved=true", 4000);
  const silences = usePoll(() => "/v1/silences", 5000);
  const digest = useDigest();
  return () => [
    pageHeader({
      title: "Alerts",
      subtitle: cluster.alerts.data && `${count(cluster.firing.value.length, "alert")} firing`,
    }),
    digestCard(digest),
    card("", [
      el("div.toolbar", searchField("Search alerts"), filterCheckbox("resolved", "Include resolved")),
      loaded(route.query.resolved ? withResolved : cluster.alerts, list),
    ]),
    card(
      "Silences",
      loaded(silences, (reply) => table(SILENCE_COLUMNS, reply.silences, empty("No silences"))),
    ),
  ];
});
