// An alert's incident report with its numbered evidence, and a model's account of it.

import { streamLines, withQuery } from "../app/api.js";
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

/**
 * Stream the report and the account of the alert that `current()` returns. They are one snapshot, because the account
 * cites the report's numbers. It is replaced when the incident changes, or by `refresh`.
 */
export function useReport(current) {
  const state = shallowReactive({
    report: null,
    account: null,
    isComplete: false,
    error: null,
    round: 0,
    refresh: () => state.round++,
  });

  async function load(id, signal) {
    Object.assign(
      state,
      { account: null, isComplete: false, error: null },
      state.report?.alert !== id && { report: null },
    );
    try {
      for await (const updates of streamLines(withQuery("/v1/alerts/account", { alert: id }), signal)) {
        for (const { report = state.report, account = null } of updates) Object.assign(state, { report, account });
      }
    } catch (error) {
      if (signal.aborted) return;
      // Without a status, the connection broke, and the account so far must not pass for a complete one.
      if (!error.status) return setTimeout(() => signal.aborted || state.refresh(), RECONNECT_MS);
      state.error = error;
    }
    if (!signal.aborted) state.isComplete = true;
  }

  const version = (alert) =>
    alert && JSON.stringify([state.round, alert.id, alert.state, alert.causes?.[0]?.cause, alert.timeline?.length]);
  function restart(_version, _previous, onCleanup) {
    const controller = new AbortController();
    onCleanup(() => controller.abort());
    if (current()) load(current().id, controller.signal);
    else Object.assign(state, { report: null, account: null, error: null });
  }
  watch(() => version(current()), restart, { immediate: true });
  return state;
}

export function accountCard({ account, isComplete }) {
  if (!account) return null;
  const cited = (item) =>
    el("p.cited", number(item), el("span", { class: { mono: isLog(item) } }, multiline(item.text)));
  const selected = account.lines ?? [];
  const lines = selected.map((item) => el("li.selected-line", cited(item)));

  // A selected line is on the card already, so a sentence refers to it only by its number.
  const isNew = (item) => !selected.some((line) => line.number === item.number);
  const sentences = (account.sentences ?? []).map(({ text, evidence }) =>
    el(
      "li.cited-sentence",
      el("p", printable(text), " ", evidence.map(number)),
      evidence.some(isNew) && el("div", evidence.filter(isNew).map(cited)),
    ),
  );
  const list = el(
    "ul.items",
    { "aria-live": "polite" },
    lines,
    sentences,
    account.is_cause_unknown && el("li", "The model could not tell the cause."),
    account.note && el("li.muted", capitalize(printable(account.note))),
    !isComplete && el("li.muted", "The model is writing…"),
  );
  return card(
    "Account",
    list,
    el(
      "span.row",
      muted("Check it against the evidence"),
      el("span.tag.model", `Written by the model ${account.model}`),
    ),
  );
}

function download({ alert, markdown }) {
  const href = URL.createObjectURL(new Blob([markdown], { type: "text/markdown" }));
  Object.assign(document.createElement("a"), {
    href,
    download: `incident-${alert.replace(/[^\w.-]/g, "-")}.md`,
  }).click();
  URL.revokeObjectURL(href);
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
