// All services, with search and filters.

import { cluster } from "../app/cluster.js";
import { count, matches } from "../app/format.js";
import { needsAttention } from "../app/health.js";
import { navigate, route, setQuery } from "../app/router.js";
import { component, el, onMounted } from "../app/vue.js";
import { button, card, empty, filterSelect, link, loaded, pageHeader, searchField } from "../components/basics.js";
import { routeText } from "../components/route-link.js";
import { byUrgency, serviceTable } from "../components/service-table.js";

const STATUSES = [
  ["", "Any status"],
  ["attention", "Needs attention"],
  ["info", "In progress"],
  ["good", "Healthy"],
  ["muted", "Inactive"],
];

function isShown(service) {
  const { q, project, status } = route.query;
  if (project && service.project !== project) return false;
  if (status && !(status === "attention" ? needsAttention(service.health) : service.health.tone === status))
    return false;
  return (
    !q ||
    matches(
      [service.id, service.workload, ...service.runs.map(({ id }) => id), ...service.routes.map(routeText)].join(" "),
      q,
    )
  );
}

export default component([], () => {
  onMounted(() => {
    if (!route.query.focus) return;
    document.querySelector("main input[type=search]").focus();
    setQuery({ focus: "" });
  });

  return () => {
    const services = cluster.services.value;
    const projects = [...new Set(services.map((service) => service.project))];
    const whenEmpty =
      services.length > 0
        ? empty("No services match")
        : empty("No services yet", link("#/deploy", "Deploy your first service"));
    return [
      pageHeader({
        title: "Services",
        subtitle: cluster.status.data && `${cluster.status.data.counts.text} · ${count(projects.length, "project")}`,
        actions: button("Deploy", () => navigate("#/deploy"), { role: "deployer", kind: "primary" }),
      }),
      card("", [
        el(
          "div.toolbar",
          searchField("Search by name, image or route"),
          filterSelect("project", "Project", [["", "All projects"], ...projects.map((project) => [project, project])]),
          filterSelect("status", "Status", STATUSES),
        ),
        loaded(cluster.status, () => serviceTable(byUrgency(services.filter(isShown)), whenEmpty)),
      ]),
    ];
  };
});
