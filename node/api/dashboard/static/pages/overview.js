// The cluster at a glance: what is wrong, and where everything runs.

import { cluster, isVoter, nodeName } from "../app/cluster.js";
import { count } from "../app/format.js";
import { nodeHealth, URGENCY } from "../app/health.js";
import { useNodeUsage } from "../app/metrics.js";
import { alertLink } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { overviewText } from "../components/alert-digest.js";
import { alertList, alertTitle } from "../components/alert-list.js";
import { card, empty, link, loaded, pageHeader } from "../components/basics.js";
import { eventTable, useEvents } from "../components/event-table.js";
import { nodeCard } from "../components/node-card.js";
import { ProjectTable } from "../components/project-table.js";
import { byUrgency, serviceTable } from "../components/service-table.js";

const ALERTS_MAX = 4;
const ALERT_LINKS_MAX = 12;
const NODES_MAX = 12;
const PROJECTS_MAX = 8;
const SERVICES_MAX = 8;

function tile(href, label, value, note, tone) {
  return el(
    "a.tile.card",
    { href },
    el("span.muted", label),
    el("strong", value),
    el("span.note", el("span.dot", { class: tone }), note),
  );
}

function serviceTile({ services, unhealthy }) {
  if (unhealthy === 0) return tile("#/services", "Services", services, "No problems", "good");
  return tile(
    "#/services?status=attention",
    "Services",
    services,
    `${unhealthy} ${unhealthy === 1 ? "needs" : "need"} attention`,
    "bad",
  );
}

function replicaTile({ replicas: total, ready, failing }) {
  const show = (note, tone) => tile("#/services", "Replicas", `${ready}/${total}`, note, tone);
  if (failing > 0) return show(`${failing} failing`, "bad");
  if (ready < total) return show(`${total - ready} not ready`, "warn");
  return total > 0 ? show("All ready", "good") : show("None running", "muted");
}

function nodeTiles(nodes, leader) {
  const down = nodes.filter((node) => node.state !== "alive").length;
  const voters = nodes.filter(isVoter);
  const alive = voters.filter((node) => node.state === "alive").length;
  const hasQuorum = leader && cluster.quorum.data?.has_quorum;
  const quorumTone = !hasQuorum ? "bad" : alive < voters.length ? "warn" : "good";
  return [
    tile(
      "#/nodes",
      "Nodes",
      `${nodes.length - down}/${nodes.length}`,
      down > 0 ? `${down} unreachable` : "All reachable",
      down > 0 ? "bad" : "good",
    ),
    tile(
      "#/nodes",
      "Voters",
      `${alive}/${voters.length}`,
      hasQuorum ? `Leader: ${nodeName(leader)}` : "No leader",
      quorumTone,
    ),
  ];
}

function alertTile(firing) {
  if (!cluster.alerts.data)
    return tile("#/alerts", "Alerts", "–", cluster.alerts.error ? "Unavailable" : "Checking…", "muted");
  const errors = firing.filter((alert) => alert.severity === "error").length;
  if (errors > 0) return tile("#/alerts", "Alerts", firing.length, count(errors, "error"), "bad");
  return tile(
    "#/alerts",
    "Alerts",
    firing.length,
    firing.length > 0 ? "No errors" : "None firing",
    firing.length > 0 ? "warn" : "good",
  );
}

/** The summary, the alerts with the greatest impact in full, and then the names of the others. */
function alertsCard(firing) {
  const others = firing.slice(ALERTS_MAX);
  const links = others.slice(0, ALERT_LINKS_MAX).map((alert) => link(alertLink(alert.id), alertTitle(alert)));
  const rest = others.length > ALERT_LINKS_MAX && link("#/alerts", "and others");
  const more =
    others.length > 0 && el("footer.pager", el("span.links", el("strong", `${others.length} more:`), links, rest));
  const { overview } = cluster.alerts.data;
  const summary = overview && el("div.card-body.alert-overview", el("div.digest", overviewText(overview)));
  return card("Firing alerts", [summary, alertList(firing.slice(0, ALERTS_MAX)), more], link("#/alerts", "View all"));
}

export default component([], () => {
  const events = useEvents(() => ({ limit: 8 }));
  const usageOf = useNodeUsage();

  function content(status) {
    if (!cluster.members.data || !cluster.quorum.data) return empty("Loading…");
    const [services, nodes, firing] = [cluster.services.value, cluster.nodes.value, cluster.firing.value];
    const shownNodes = nodes
      .toSorted((a, b) => URGENCY[nodeHealth(a).tone] - URGENCY[nodeHealth(b).tone])
      .slice(0, NODES_MAX);
    const noServices = empty("No services yet", link("#/deploy", "Deploy your first service"));
    return [
      el(
        "div.tiles",
        serviceTile(status.counts),
        replicaTile(status.counts),
        nodeTiles(nodes, status.leader),
        alertTile(firing),
      ),
      firing.length > 0 && alertsCard(firing),
      services.length > 0 &&
        card("Projects", h(ProjectTable, { pageSize: PROJECTS_MAX }), link("#/projects", "View all")),
      card(
        "Nodes and replica placement",
        el(
          "div.node-grid",
          shownNodes.map((node) => nodeCard(node, usageOf(node.id))),
        ),
        link("#/nodes", "View all"),
      ),
      card(
        "Services",
        serviceTable(byUrgency(services).slice(0, SERVICES_MAX), noServices),
        link("#/services", "View all"),
      ),
      card(
        "Recent events",
        loaded(events, (reply) => eventTable(reply.events)),
        link("#/events", "View all"),
      ),
    ];
  }

  return () => [pageHeader({ title: "Overview" }), loaded(cluster.status, content)];
});
