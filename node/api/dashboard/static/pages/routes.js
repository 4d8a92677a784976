// Ingress routes and their TLS certificates.

import { capitalize, matches, nodeNow } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { route } from "../app/router.js";
import { component, el } from "../app/vue.js";
import {
  badge,
  card,
  empty,
  linkToService,
  loaded,
  muted,
  none,
  pageHeader,
  searchField,
  time,
} from "../components/basics.js";
import { routeLink, routeText } from "../components/route-link.js";
import { table } from "../components/table.js";

const TARGETS_MAX = 8;

function routeStatus({ state, copies = [] }) {
  if (copies.some((target) => !target.reason)) return badge({ label: "Serving", tone: "good" });
  return [badge({ label: "No targets", tone: "warn" }), state && el("div.detail", state)];
}

function targets({ service, copies = [] }) {
  const chip = ({ slot, node_name, reason, percent }) => {
    const share = percent === undefined ? "" : ` · ${Math.round(percent)}%`;
    return el(
      "span.chip",
      { class: reason ? "muted" : "good", title: reason },
      `${service.split("/")[1]}.${slot + 1} on ${node_name}${share}`,
    );
  };
  const hidden = copies.length - TARGETS_MAX;
  return copies.length > 0
    ? el("div.chips", copies.slice(0, TARGETS_MAX).map(chip), hidden > 0 && muted(`+${hidden} more`))
    : none();
}

const ROUTE_COLUMNS = [
  {
    title: "Route",
    sort: routeText,
    cell: (one) => [
      el("strong", routeLink(one)),
      [...(one.conditions ?? []), ...(one.rules ?? [])].map((text) => el("div.detail", text)),
    ],
  },
  { title: "Service", sort: (one) => one.service, cell: (one) => linkToService(one.service) },
  { title: "Status", cell: routeStatus },
  { title: "Targets", kind: "wide", cell: targets },
];

function certificateStatus({ failure, until_ms, issuer, is_ordered }) {
  const detail = failure && el("div.detail", capitalize(failure));
  if (until_ms && until_ms < nodeNow()) return [badge({ label: "Expired", tone: "bad" }), detail];
  if (failure) return [badge({ label: issuer ? "Renewal failed" : "Order failed", tone: "bad" }), detail];
  if (issuer) return badge({ label: "Valid", tone: "good" });
  return badge(is_ordered ? { label: "Ordering", tone: "info" } : { label: "Cluster CA", tone: "muted" });
}

const CERTIFICATE_COLUMNS = [
  { title: "Domain", sort: (one) => one.domain, cell: (one) => el("strong", one.domain) },
  { title: "Status", cell: certificateStatus },
  { title: "Service", kind: "wide", cell: (one) => (one.service ? linkToService(one.service) : none()) },
  { title: "Issuer", kind: "wide", cell: (one) => one.issuer || none() },
  { title: "Expires", sort: (one) => one.until_ms ?? 0, cell: (one) => time(one.until_ms) },
  { title: "Next order", kind: "wide", cell: (one) => time(one.next_at_ms) },
];

function certificateTable({ certificates, issuer }) {
  const help = issuer
    ? "No route has a public domain."
    : ["HTTPS uses the cluster CA. To get public certificates, see ", el("code", "orca certs --help"), "."];
  const shown = certificates.filter((one) => matches(`${one.domain} ${one.service ?? ""}`, route.query.q));
  return table(
    CERTIFICATE_COLUMNS,
    shown,
    certificates.length > 0 ? empty("No certificates match") : empty("No public certificates", help),
  );
}

function routeTable({ routes }) {
  const shown = routes.filter((one) => matches(`${routeText(one)} ${one.service}`, route.query.q));
  return table(
    ROUTE_COLUMNS,
    shown,
    routes.length > 0 ? empty("No routes match") : empty("No routes", "Give a service a domain or path to publish it."),
  );
}

export default component([], () => {
  const routes = usePoll(() => "/v1/routes", 3000);
  const certificates = usePoll(() => "/v1/certificates", 10_000);
  return () => [
    pageHeader({ title: "Routes", subtitle: "Every node serves these routes, matched in this order." }),
    card("", [el("div.toolbar", searchField("Search by domain, path or service")), loaded(routes, routeTable)]),
    card(
      "Certificates",
      loaded(certificates, certificateTable),
      certificates.data?.issuer && muted(certificates.data.issuer.directory),
    ),
  ];
});
