// The volumes of all projects.

import { route } from "../app/router.js";
import { component, el, h } from "../app/vue.js";
import { card, pageHeader, searchField } from "../components/basics.js";
import { VolumeTable } from "../components/volume-table.js";

export default component([], () => () => [
  pageHeader({
    title: "Volumes",
    subtitle: "A replica that writes to a volume stays on the node that holds the data.",
  }),
  card("", [
    el("div.toolbar", searchField("Search by volume, service or node")),
    h(VolumeTable, { search: route.query.q }),
  ]),
]);
