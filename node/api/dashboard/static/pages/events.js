// The events of all nodes.

import { nodeName, withUserNames } from "../app/cluster.js";
import { matches } from "../app/format.js";
import { route } from "../app/router.js";
import { component, el, ref } from "../app/vue.js";
import { button, card, filterSelect, loaded, pageHeader, searchField } from "../components/basics.js";
import { eventTable, useEvents } from "../components/event-table.js";

const LIMIT = 500;
const SEVERITIES = [
  ["", "Any severity"],
  ["warning", "Warnings and errors"],
  ["error", "Errors"],
];

function isShown(event) {
  const { severity, q } = route.query;
  if (severity && event.severity !== "error" && event.severity !== severity) return false;
  return (
    !q ||
    matches([withUserNames(event.message), event.kind, event.service, event.actor, nodeName(event.node)].join(" "), q)
  );
}

export default component([], () => {
  const cursor = ref("");
  const events = useEvents(() => ({ limit: LIMIT, earlier: cursor.value }));
  return () => [
    pageHeader({
      title: "Events",
      subtitle: `${cursor.value ? "Earlier" : "The latest"} events of all nodes, up to ${LIMIT} at a time.`,
      actions: [
        cursor.value && button("Latest", () => (cursor.value = "")),
        events.data?.earlier && button("Earlier", () => (cursor.value = events.data.earlier)),
      ],
    }),
    card("", [
      el("div.toolbar", searchField("Search events"), filterSelect("severity", "Severity", SEVERITIES)),
      loaded(events, (reply) => eventTable(reply.events.filter(isShown))),
    ]),
  ];
});
