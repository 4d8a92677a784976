// All projects that have services or a history.

import { route } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { card, pageHeader, searchField } from "../components/basics.js";
import { ProjectTable } from "../components/project-table.js";

export default component([], () => () => [
  pageHeader({ title: "Projects" }),
  card("", [
    el("div.toolbar", searchField("Search by project or service")),
    h(ProjectTable, { search: route.query.q }),
  ]),
]);
