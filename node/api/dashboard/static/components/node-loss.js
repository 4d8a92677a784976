// What would happen if a node were lost, as `orca doctor --if-lost` reports it.

import { withQuery } from "../app/api.js";
import { capitalize, printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { nodeLink } from "../app/router.js";
import { component, el } from "../app/vue.js";
import { badge, card, loaded, muted, withCode } from "./basics.js";
import { table } from "./table.js";

// Each request replays the scheduler.
const INTERVAL_MS = 30_000;
const VERDICTS = {
  error: { label: "At risk", tone: "bad" },
  warning: { label: "Disrupted", tone: "warn" },
  info: { label: "Safe", tone: "good" },
};
const VERDICT = { title: "Outcome", kind: "tight", cell: (one) => badge(VERDICTS[one.severity]) };

const consequence = (impact) => [
  el("div", el("strong", printable(impact.subject)), " ", withCode(printable(impact.message))),
  impact.fix && el("div", muted("Fix: ", withCode(printable(impact.fix)))),
];

export const LossOverview = component([], () => {
  const poll = usePoll(() => "/v1/doctor/if-lost", INTERVAL_MS);
  const columns = [
    { title: "Lost node", kind: "tight", cell: (loss) => el("a.name", { href: nodeLink(loss.node) }, loss.name) },
    VERDICT,
    { title: "Prediction", cell: (loss) => capitalize(loss.summary) },
  ];
  return () =>
    card(
      "If a node is lost",
      loaded(poll, (reply) => table(columns, reply.nodes)),
      muted("Open a node for the fixes"),
    );
});

export const LossDetails = component(["id"], (props) => {
  const poll = usePoll(() => withQuery("/v1/doctor/if-lost", { node: props.id }), INTERVAL_MS);
  const details = ({ nodes: [loss] }) => [
    el("div.card-body", el("p", `${capitalize(loss.summary)}.`)),
    table([VERDICT, { title: "Consequence", cell: consequence }], loss.impacts, null, { pageSize: 10 }),
  ];
  return () => card("If this node is lost", loaded(poll, details), muted("Times are estimates"));
});
