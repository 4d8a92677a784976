// An alert's incident report with its numbered evidence.

import { request, saveFile, withQuery } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { capitalize, dateTime, dayAndTime, printable } from "../app/format.js";
import { el, shallowReactive, watch } from "../app/vue.js";
import { button, card, errorBox, muted, notice, tag, time } from "./basics.js";

const RECONNECT_MS = 2000;
const SECTION_TAGS = {
  symptoms: "Symptom",
  changes: "Change",
  observations: "Observed",
  logs: "Log",
  metrics: "Metric",
};
// The page has the current impact, which the one in this snapshot could contradict.
const SHOWN_ELSEWHERE = ["impact", "timeline", "log-context"];
const isLog = ({ section }) => section.startsWith("log");
const multiline = (text) => text.split("\n").map(printable).join("\n");
const number = (item) => el("span.citation", `[${item.number}]`);

/** Load the report of the alert that `current()` returns. It is replaced when the incident changes, or by `refresh`. */
export function useReport(current) {
  const state = shallowReactive({ report: null, error: null, round: 0, refresh: () => state.round++ });

  async function load(id, signal) {
    Object.assign(state, { error: null }, state.report?.alert !== id && { report: null });
    try {
      state.report = await request("GET", withQuery("/v1/alerts/report", { alert: id }), { signal });
    } catch (error) {
      if (signal.aborted) return;
      // Without a status, the connection broke.
      if (error.status) state.error = error;
      else setTimeout(() => signal.aborted || state.refresh(), RECONNECT_MS);
    }
  }

  const version = (alert) =>
    alert && JSON.stringify([state.round, alert.id, alert.state, alert.causes?.[0]?.cause, alert.timeline?.length]);
  function restart(_version, _previous, onCleanup) {
    const controller = new AbortController();
    onCleanup(() => controller.abort());
    if (current()) load(current().id, controller.signal);
    else Object.assign(state, { report: null, error: null });
  }
  watch(() => version(current()), restart, { immediate: true });
  return state;
}

function download({ alert, markdown }) {
  saveFile(new Blob([markdown], { type: "text/markdown" }), `incident-${alert.replace(/[^\w.-]/g, "-")}.md`);
}

/** `steps` are a report's items or, without numbers, an alert's timeline. */
export function timelineCard(steps) {
  const item = (step) =>
    el(
      "li",
      el("time.muted", { title: dateTime(step.at_ms) }, dayAndTime(step.at_ms)),
      el("span", withUserNames(printable(step.text)), " ", step.number && number(step)),
    );
  return steps.length > 0 && card("Timeline", el("ol.items.timeline", steps.map(item)));
}

export function reportCards({ report, error, refresh }, logsLink) {
  const inSection = (name) => report.evidence.filter(({ section }) => section === name);
  const others = report.evidence.filter(({ section }) => !SHOWN_ELSEWHERE.includes(section));
  const item = (one) =>
    el(
      "li.evidence",
      el("span.row", number(one), tag(SECTION_TAGS[one.section] ?? capitalize(one.section))),
      el("span", { class: { mono: isLog(one) } }, printable(one.text)),
    );
  const gaps = (report.gaps ?? []).map((gap) => el("li", notice("warn", capitalize(printable(gap)))));
  const actions = el(
    "span.row",
    muted(time(report.at_ms)),
    button("Refresh", refresh),
    button("Export Markdown", () => download(report)),
  );
  const context = inSection("log-context").map((one) => el("pre.code", number(one), " ", multiline(one.text)));
  return [
    error && errorBox(error),
    timelineCard(inSection("timeline")),
    card("Evidence", el("ul.items", others.map(item), gaps), actions),
    context.length > 0 && card("Log context", context, logsLink),
  ];
}
