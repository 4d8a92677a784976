// Live, searchable logs of a service.

import { clockTime, count, dateTime, replicaName } from "../app/format.js";
import { useLogs } from "../app/log-stream.js";
import { route } from "../app/router.js";
import { component, computed, el, h, nextTick, ref, shallowRef, watch } from "../app/vue.js";
import { button, card, empty, errorBox, filterCheckbox, filterSelect, searchField } from "../components/basics.js";

const SHOWN_MAX = 1000;

function highlight(text, pattern) {
  return pattern ? text.split(pattern).map((part, index) => (index % 2 ? el("mark", part) : part)) : text;
}

// A component, so that existing lines are not rendered again when new ones arrive.
const LogLine = component(["line", "pattern"], (props) => () => {
  const { line, pattern } = props;
  return el(
    "div.log-line",
    { class: { stderr: line.stream === "stderr" } },
    el("time", { title: dateTime(line.at_ms) }, clockTime(line.at_ms)),
    el("span.source", { class: `series-${line.slot % 8}` }, replicaName(line)),
    el("span.text", highlight(line.text, pattern)),
  );
});

function download(name, lines) {
  const text = lines.map((line) => `${new Date(line.at_ms).toISOString()} ${replicaName(line)} ${line.text}\n`);
  const href = URL.createObjectURL(new Blob(text, { type: "text/plain" }));
  Object.assign(document.createElement("a"), { href, download: `${name}.log` }).click();
  URL.revokeObjectURL(href);
}

export const LogsTab = component(["service", "spec"], (props) => {
  const logs = useLogs(() => ({
    ...(route.query.replica ? { allocation: route.query.replica } : { service: props.service.id }),
    ...(route.query.previous ? { previous: true } : { follow: true }),
  }));
  const view = ref(null);
  const frozen = shallowRef(null); // the lines on screen while the user has scrolled up or paused
  const search = computed(() => route.query.q ?? "");
  const pattern = computed(() => (search.value ? new RegExp(`(${search.value.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "i") : null));
  const found = computed(() => (frozen.value ?? logs.lines).filter((line) => pattern.value?.test(line.text) ?? true));
  let scrolledTo = 0;

  function onScroll({ target }) {
    const isAtEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 30;
    if (!isAtEnd && target.scrollTop < scrolledTo) frozen.value ??= logs.lines;
  }

  watch([() => route.query.replica, () => route.query.previous], () => (frozen.value = null));
  watch(found, async () => {
    await nextTick();
    if (frozen.value || !view.value) return;
    view.value.scrollTop = view.value.scrollHeight;
    scrolledTo = view.value.scrollTop;
  });

  function footer() {
    const total = (frozen.value ?? logs.lines).length;
    const [status, tone] = frozen.value ? ["Paused", "warn"] : logs.isConnected ? ["Following", "good"] : ["Not following", "muted"];
    const size = search.value ? `${found.value.length} of ${count(total, "line")} match` : count(total, "line");
    const cut = found.value.length > SHOWN_MAX ? `, showing the last ${SHOWN_MAX.toLocaleString("en")}` : "";
    return el("footer.pager", el("span.muted", size + cut), el("span.dot", { class: tone }), status);
  }

  return () => {
    const replicas = props.service.allocations.map((replica) => [replica.id, `${replicaName(replica)} (revision ${replica.revision})`]);
    const selected = route.query.replica;
    if (selected && !replicas.some(([id]) => id === selected)) replicas.push([selected, "Replaced replica"]);
    return card("", [
      el(
        "div.toolbar",
        searchField("Search logs"),
        filterSelect("replica", "Replica", [["", "All replicas"], ...replicas]),
        filterCheckbox("previous", "Replaced replicas"),
        button(frozen.value ? "Follow" : "Pause", () => (frozen.value = frozen.value ? null : logs.lines)),
        button("Download", () => download(props.service.name, found.value)),
      ),
      logs.error && errorBox(logs.error),
      el(
        "div.logs",
        { ref: view, tabindex: 0, role: "region", "aria-label": "Log lines", onScroll },
        found.value.slice(-SHOWN_MAX).map((line) => h(LogLine, { key: line.key, line, pattern: pattern.value })),
        found.value.length === 0 && empty(search.value ? "No lines match" : "No log output"),
      ),
      footer(),
    ]);
  };
});
