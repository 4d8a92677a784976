// The audit log: who changed what, and what was denied.

import { withQuery } from "../app/api.js";
import { printable } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { route, setQuery } from "../app/router.js";
import { denial } from "../app/session.js";
import { component, el } from "../app/vue.js";
import { badge, button, card, empty, exactTime, loaded, muted, nodeText, pageHeader } from "../components/basics.js";
import { table } from "../components/table.js";

const PAGE_RECORDS = 50;

const actorName = ({ actor, actor_name }) => el("span", { title: actor }, printable(actor_name));

function actionCell(record) {
  const { action, count, result, subject_name, message, at_ms } = record;
  const outcome = badge({ label: result, tone: result === "ok" ? "good" : "warn" });
  return [
    el("div.row", el("span.mono", action), count > 1 && muted(`${count} times`), outcome),
    el("div", nodeText(subject_name)),
    message && el("div.detail", printable(message)),
    el("div.detail.narrow", actorName(record), " · ", exactTime(at_ms)),
  ];
}

const COLUMNS = [
  { title: "Action", cell: actionCell },
  {
    title: "Who",
    kind: "tight wide",
    cell: (record) => [actorName(record), el("div.muted.small", printable(record.origin))],
  },
  { title: "Time", kind: "number wide", cell: (record) => exactTime(record.at_ms) },
];

/** The node searches the whole log, so a new search starts from the latest record. */
function filterField(name, label) {
  const onInput = (event) => setQuery({ [name]: event.target.value, before: "" });
  return el("input.search", {
    type: "search",
    name,
    placeholder: label,
    "aria-label": label,
    maxlength: 255,
    value: route.query[name] ?? "",
    onInput,
  });
}

function recordTable({ records }) {
  // Merged denials are recorded up to a minute after they happened.
  const newestFirst = records.toReversed().sort((a, b) => b.at_ms - a.at_ms);
  return table(COLUMNS, newestFirst, empty("No matching records"), {
    pageSize: PAGE_RECORDS,
    rowKey: (record) => record.index,
  });
}

export default component([], () => {
  if (denial("admin")) return () => [pageHeader({ title: "Audit log" }), card("", empty(denial("admin")))];

  const audit = usePoll(() => {
    const { actor, subject, action, before } = route.query;
    return withQuery("/v1/audit", { limit: PAGE_RECORDS, actor, subject, action, before });
  }, 5000);

  return () => [
    pageHeader({
      title: "Audit log",
      subtitle: "Changes, failures and denied requests, newest first.",
      actions: [
        route.query.before && button("Latest", () => setQuery({ before: "" })),
        audit.data?.records.length === PAGE_RECORDS &&
          button("Earlier", () => setQuery({ before: audit.data.records[0].index })),
      ],
    }),
    card("", [
      el(
        "div.toolbar",
        filterField("actor", "Person or token"),
        filterField("subject", "Project, service, node or token"),
        filterField("action", "Action or result"),
      ),
      loaded(audit, recordTable),
    ]),
  ];
});
