// All projects that have services.

import { cluster } from "../app/cluster.js";
import { matches } from "../app/format.js";
import { URGENCY, projectHealth, replicaCounts } from "../app/health.js";
import { projectLink, route } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { badge, card, empty, link, loaded, pageHeader, searchField, time } from "../components/basics.js";
import { table } from "../components/table.js";

const COLUMNS = [
  { title: "Project", sort: (one) => one.id, cell: (one) => el("a.name", { href: projectLink(one.id) }, one.id) },
  { title: "Status", sort: (one) => URGENCY[one.health.tone], cell: (one) => badge(one.health) },
  { title: "Services", kind: "wide", cell: (one) => el("span.clamp", one.names) },
  { title: "Ready", kind: "number", cell: (one) => `${one.ready}/${one.total}` },
  { title: "Updated", kind: "number wide", sort: (one) => -one.updatedAtMs, cell: (one) => time(one.updatedAtMs) },
];

function projectTable() {
  const projects = [...Map.groupBy(cluster.services.value, (service) => service.project)].map(([id, services]) => ({
    id,
    names: services.map(({ name }) => name).join(", "),
    health: projectHealth(services),
    updatedAtMs: Math.max(...services.map((service) => service.updated_at_ms)),
    ...replicaCounts(services),
  }));
  const whenEmpty = projects.length > 0 ? empty("No projects match") : empty("No projects yet", link("#/deploy", "Deploy your first service"));
  return table(COLUMNS, projects.filter((one) => matches(`${one.id} ${one.names}`, route.query.q)), whenEmpty);
}

export default component([], () => () => [
  pageHeader({ title: "Projects" }),
  card("", [el("div.toolbar", searchField("Search by project or service")), loaded(cluster.status, projectTable)]),
]);
