// Search the stored logs of every node, including those of replaced replicas and removed services.

import { cluster } from "../app/cluster.js";
import { capitalize, count, nodeNow } from "../app/format.js";
import { useLogSearch } from "../app/log-search.js";
import { LINES_MAX } from "../app/log-stream.js";
import { route, setQuery } from "../app/router.js";
import { component, computed, el, h, nextTick, reactive, ref, watch } from "../app/vue.js";
import { button, card, empty, errorBox, notice, pageHeader, select, withCode } from "../components/basics.js";
import { downloadLines, escapePattern, LogLine, literalPattern } from "../components/log-lines.js";

const HOUR_MS = 3_600_000;
const PERIODS = [
  ["1", "Last hour"],
  ["", "Last 24 hours"],
  ["168", "Last 7 days"],
  ["custom", "Between…"],
];
// The URL's parameters. `scope` is a project or a service ID, and `from` and `to` are Unix milliseconds.
const BLANK = { q: "", scope: "", hours: "", from: "", to: "", regex: "", case: "" };

function parameters(query) {
  const isCustom = query.hours === "custom";
  return {
    [query.scope.includes("/") ? "service" : "project"]: query.scope,
    grep: query.regex ? query.q : escapePattern(query.q),
    ignore_case: Boolean(query.q) && !query.case,
    since_ms: isCustom ? query.from : Math.round(nodeNow() - (Number(query.hours) || 24) * HOUR_MS),
    until_ms: isCustom && query.to,
  };
}

function scopes(selected) {
  const names = new Set(
    [
      ...cluster.services.value.flatMap(({ project, id, runs }) => [project, id, ...runs.map((run) => run.id)]),
      selected,
    ].filter(Boolean),
  );
  return [["", "All projects"], ...[...names].map((name) => [name, name.includes("/") ? name : `Project ${name}`])];
}

/** Return Unix milliseconds as the value of a `datetime-local` field. */
function localTime(text) {
  const date = new Date(Number(text || NaN));
  return Number.isNaN(date.getTime())
    ? ""
    : new Date(date - date.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
}

function searchForm(form) {
  const checkbox = (name, label) =>
    el(
      "label.checkbox",
      el("input", {
        type: "checkbox",
        name,
        checked: Boolean(form[name]),
        onChange: ({ target }) => (form[name] = target.checked ? "1" : ""),
      }),
      label,
    );
  // An attribute, not the `value` property, which a re-render would reset while the date is incomplete.
  const moment = (name, label) =>
    el(
      "label.checkbox",
      label,
      el("input", {
        type: "datetime-local",
        name,
        "^value": localTime(route.query[name]),
        onChange: ({ target }) => (form[name] = Date.parse(target.value) || ""),
      }),
    );
  const onSubmit = (event) => {
    event.preventDefault();
    setQuery(form);
  };
  return el(
    "form.toolbar",
    { onSubmit },
    el("input.search", {
      type: "search",
      placeholder: "Text to find",
      "aria-label": "Text to find",
      value: form.q,
      onInput: ({ target }) => (form.q = target.value),
    }),
    select("Services", scopes(form.scope), form.scope, (scope) => setQuery({ ...form, scope })),
    select("Period", PERIODS, form.hours, (hours) => setQuery({ ...form, hours })),
    form.hours === "custom" &&
      el("div.row", { key: `${route.query.from}-${route.query.to}` }, moment("from", "From"), moment("to", "to")),
    checkbox("regex", "Regex"),
    checkbox("case", "Match case"),
    el("button.button.primary", "Search"),
  );
}

export default component([], () => {
  const { result, search, loadOlder } = useLogSearch();
  const form = reactive({ ...BLANK });
  const view = ref(null);
  const pattern = computed(() =>
    route.query.regex ? null : literalPattern(route.query.q, route.query.case ? "" : "i"),
  );

  async function run(query) {
    if (route.segments[0] !== "logs") return;
    await search(parameters(Object.assign(form, BLANK, query)));
    await nextTick();
    view.value?.scrollTo(0, view.value.scrollHeight);
  }
  watch(() => route.query, run, { immediate: true });

  function placeholder() {
    if (result.isBusy) return el("div.empty", { "aria-busy": "true" }, "Searching…");
    return (
      !result.error &&
      empty(result.gaps.length > 0 ? "No lines found in the logs that could be searched" : "No lines found")
    );
  }

  function footer() {
    const { lines, gaps, hasOlder, isBusy } = result;
    const disabled = (isBusy && "Searching…") || (lines.length >= LINES_MAX && "Narrow the search to see older lines");
    return el(
      "footer.pager",
      el("span.muted", (hasOlder ? "The newest " : "") + count(lines.length, "line")),
      hasOlder && button("Load older", loadOlder, { kind: "small", disabled }),
      button("Download", () => downloadLines("search", [...gaps, ...lines]), {
        kind: "small",
        disabled: lines.length === 0 && "No lines",
      }),
    );
  }

  return () => [
    pageHeader({
      title: "Logs",
      subtitle: "Search every node, including the output of replaced replicas and removed services.",
    }),
    card("", [
      searchForm(form),
      result.error && errorBox(result.error),
      result.gaps.length > 0 &&
        notice(
          "warn",
          result.gaps.map((gap) => el("p", withCode(capitalize(gap.text)))),
        ),
      el(
        "div.logs",
        { ref: view, tabindex: 0, role: "region", "aria-label": "Log lines" },
        result.lines.map((line) => h(LogLine, { key: line.key, line, pattern: pattern.value, isDetailed: true })),
        result.lines.length === 0 && placeholder(),
      ),
      footer(),
    ]),
  ];
});
