// Reads replica logs into a bounded buffer, and reconnects when a followed stream ends.

import { streamLines, withQuery } from "./api.js";
import { printable } from "./format.js";
import { listen, onScopeDispose, shallowReactive, watch } from "./vue.js";

export const LINES_MAX = 5000;
const TAIL = 500;
const FLUSH_MS = 150;
const RETRY_MS = 2000;

/** Stream `/v1/logs` with the parameters `query()` into `lines`, oldest first. */
export function useLogs(query) {
  const state = shallowReactive({ lines: [], error: null, isConnected: false });
  const path = () => withQuery("/v1/logs", { ...query(), tail: TAIL });
  let pending = [];
  let nextKey = 0;
  let controller;
  let retry;

  function flush() {
    if (pending.length === 0) return;
    state.lines = [...state.lines, ...pending].sort((a, b) => a.at_ms - b.at_ms).slice(-LINES_MAX);
    pending = [];
  }

  function disconnect() {
    clearTimeout(retry);
    controller?.abort();
    state.isConnected = false;
  }

  async function connect() {
    disconnect();
    if (document.hidden) return; // leave the browser's few connections to the visible tabs
    flush();
    controller = new AbortController();
    const { signal } = controller;
    const seenUntil = new Map(state.lines.map((line) => [line.allocation, line.at_ms])); // a new stream repeats the tail
    try {
      for await (const records of streamLines(path(), signal)) {
        if (signal.aborted) return;
        Object.assign(state, { error: null, isConnected: true });
        const fresh = records.filter((record) => record.at_ms > (seenUntil.get(record.allocation) ?? -1));
        const lines = fresh.map((record) => ({ ...record, text: printable(record.text), key: nextKey++ }));
        pending = pending.concat(lines).slice(-LINES_MAX);
      }
    } catch (error) {
      if (!signal.aborted) state.error = error.status ? error : { message: "the log stream was interrupted" };
    }
    if (signal.aborted) return;
    state.isConnected = false;
    if (query().follow) retry = setTimeout(connect, RETRY_MS);
  }

  function restart() {
    pending = [];
    Object.assign(state, { lines: [], error: null });
    connect();
  }

  const flusher = setInterval(flush, FLUSH_MS);
  watch(path, restart, { immediate: true });
  listen(document, "visibilitychange", connect);
  onScopeDispose(() => {
    disconnect();
    clearInterval(flusher);
  });
  return state;
}
