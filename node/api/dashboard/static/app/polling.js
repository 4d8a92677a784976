// Keeps API responses up to date while their component is shown.
//
// Polling is used instead of streams because browsers allow only six connections to a node across all tabs, and because
// `/v1/watch` resends every service up to ten times a second.

import { get, request } from "./api.js";
import { listen, onScopeDispose, shallowReactive, watch } from "./vue.js";

const SLOW_INTERVAL_MS = 10_000;
const polls = new Set();

/** Reload everything on the page, for example after a change. */
export function refreshAll() {
  for (const load of polls) load();
}

/**
 * Poll `path()`, which may depend on reactive state or be empty to pause. After an error, `data` keeps the last
 * response. Hidden tabs do not poll, and a node that responds slowly is polled less often.
 */
export function usePoll(path, intervalMs = 2000) {
  const state = shallowReactive({ data: null, error: null, receivedAt: 0 });
  let timer;
  let latest = 0;

  function cancel() {
    clearTimeout(timer);
    return ++latest;
  }

  async function load() {
    const turn = cancel();
    if (!path() || (document.hidden && state.data)) return;
    const startedAt = performance.now();
    const result = await get(path()).then(
      (data) => ({ data, error: null, receivedAt: Date.now() }),
      (error) => ({ error }),
    );
    if (turn !== latest) return;
    const backoffMs = result.error ? 0 : Math.min(5 * (performance.now() - startedAt), SLOW_INTERVAL_MS);
    Object.assign(state, result);
    timer = setTimeout(load, Math.max(intervalMs, backoffMs));
  }

  function restart() {
    Object.assign(state, { data: null, error: null });
    load();
  }

  polls.add(load);
  watch(path, restart, { immediate: true });
  listen(document, "visibilitychange", load);
  onScopeDispose(() => {
    cancel();
    polls.delete(load);
  });
  return state;
}

/** Like `usePoll`, for a response that takes long to compute: read it once, without a time limit, until `reload`. */
export function useSlowRead(path) {
  const state = shallowReactive({ data: null, error: null, reload });
  let controller;

  async function reload() {
    controller?.abort();
    controller = new AbortController();
    const { signal } = controller;
    Object.assign(state, { data: null, error: null });
    const result = await request("GET", path(), { signal }).then(
      (data) => ({ data }),
      (error) => ({ error }),
    );
    if (!signal.aborted) Object.assign(state, result);
  }

  watch(path, reload, { immediate: true });
  onScopeDispose(() => controller.abort());
  return state;
}
