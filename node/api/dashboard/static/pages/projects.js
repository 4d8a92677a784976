// All projects that have services or a history.

import { matches } from "../app/format.js";
import { URGENCY } from "../app/health.js";
import { usePoll } from "../app/polling.js";
import { projectLink, route } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { badge, card, empty, link, loaded, none, pageHeader, searchField, time } from "../components/basics.js";
import { table } from "../components/table.js";

const serviceNames = ({ services }) => services.map((id) => id.split("/")[1]).join(", ");
const nameCell = ({ name, preview }) => [
  el("a.name", { href: projectLink(name) }, name),
  preview && el("div.detail", `Preview of ${preview.source}`),
];

const COLUMNS = [
  { title: "Project", sort: ({ name }) => name, cell: nameCell },
  { title: "Status", sort: ({ condition }) => URGENCY[condition.tone], cell: ({ condition }) => badge(condition) },
  { title: "Protection", kind: "wide", cell: ({ protection }) => (protection ? badge(protection) : none()) },
  { title: "Services", kind: "wide", cell: (project) => el("span.clamp", serviceNames(project)) },
  { title: "Ready", kind: "number", cell: ({ counts }) => `${counts.ready}/${counts.replicas}` },
  {
    title: "Updated",
    kind: "number wide",
    sort: (project) => -project.updated_at_ms,
    cell: (project) => time(project.updated_at_ms),
  },
];

function projectTable({ projects }) {
  const shown = projects.filter((project) => matches(`${project.name} ${serviceNames(project)}`, route.query.q));
  const whenEmpty =
    projects.length > 0
      ? empty("No projects match")
      : empty("No projects yet", link("#/deploy", "Deploy your first service"));
  return table(COLUMNS, shown, whenEmpty, { rowKey: ({ name }) => name });
}

export default component([], () => {
  const projects = usePoll(() => "/v1/projects");
  return () => [
    pageHeader({ title: "Projects" }),
    card("", [el("div.toolbar", searchField("Search by project or service")), loaded(projects, projectTable)]),
  ];
});
