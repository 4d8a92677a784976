// A list of events, newest first.

import { withQuery } from "../app/api.js";
import { nodeName, withUserNames } from "../app/cluster.js";
import { printable } from "../app/format.js";
import { SEVERITY_TONES } from "../app/health.js";
import { usePoll } from "../app/polling.js";
import { nodeLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { empty, link, linkToService, none, time } from "./basics.js";
import { table } from "./table.js";

function message({ severity, message: text }) {
  const dot = el("span.dot", {
    class: SEVERITY_TONES[severity] ?? "muted",
    role: "img",
    "aria-label": severity ?? "info",
  });
  return el("span.event", dot, el("span", printable(withUserNames(text))));
}

const COLUMNS = [
  { title: "Time", kind: "tight muted", cell: (event) => time(event.at_ms) },
  { title: "Event", cell: message },
  { title: "Kind", kind: "tight wide mono muted", cell: (event) => event.kind },
  { title: "Service", kind: "tight wide", cell: (event) => (event.service ? linkToService(event.service) : none()) },
  { title: "Node", kind: "tight wide", cell: (event) => link(nodeLink(event.node), nodeName(event.node)) },
];

/** Poll the events of all nodes that match `query()`. */
export const useEvents = (query) => usePoll(() => withQuery("/v1/events", { everywhere: true, ...query() }), 3000);

export function eventTable(events) {
  return table(COLUMNS, events.toReversed(), empty("No events"), {
    rowKey: (event) => `${event.node}:${event.sequence}`,
  });
}
