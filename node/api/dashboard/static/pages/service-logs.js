// Live, searchable logs of a service.

import { count, replicaName } from "../app/format.js";
import { useLogs } from "../app/log-stream.js";
import { logsLink, navigate, route } from "../app/router.js";
import { component, computed, el, h, nextTick, ref, shallowRef, watch } from "../app/vue.js";
import { button, card, empty, errorBox, filterCheckbox, filterSelect, searchField } from "../components/basics.js";
import { downloadLines, LogLine, literalPattern } from "../components/log-lines.js";

const SHOWN_MAX = 1000;

export const LogsTab = component(["service", "spec"], (props) => {
  const logs = useLogs(() => ({
    ...(route.query.replica ? { allocation: route.query.replica } : { service: props.service.id }),
    ...(route.query.previous ? { previous: true } : { follow: true }),
  }));
  const view = ref(null);
  const frozen = shallowRef(null); // the lines on screen while the user has scrolled up or paused
  const search = computed(() => route.query.q ?? "");
  const pattern = computed(() => literalPattern(search.value));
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
    const [status, tone] = frozen.value
      ? ["Paused", "warn"]
      : logs.isConnected
        ? ["Following", "good"]
        : ["Not following", "muted"];
    const size = search.value ? `${found.value.length} of ${count(total, "line")} match` : count(total, "line");
    const cut = found.value.length > SHOWN_MAX ? `, showing the last ${SHOWN_MAX.toLocaleString("en")}` : "";
    return el("footer.pager", el("span.muted", size + cut), el("span.dot", { class: tone }), status);
  }

  return () => {
    const replicas = props.service.allocations.map((replica) => [
      replica.id,
      `${replicaName(replica)} (revision ${replica.revision})`,
    ]);
    const selected = route.query.replica;
    if (selected && !replicas.some(([id]) => id === selected)) replicas.push([selected, "Replaced replica"]);
    return card("", [
      el(
        "div.toolbar",
        searchField("Filter these lines"),
        filterSelect("replica", "Replica", [["", "All replicas"], ...replicas]),
        filterCheckbox("previous", "Replaced replicas"),
        button(frozen.value ? "Follow" : "Pause", () => (frozen.value = frozen.value ? null : logs.lines)),
        button("Search stored logs", () => navigate(logsLink({ scope: props.service.id, q: search.value }))),
        button("Download", () => downloadLines(props.service.name, found.value)),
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
