// Reads replica logs into a bounded buffer, and catches up after a followed stream has ended or was paused.

import { streamLines, withQuery } from "./api.js";
import { printable } from "./format.js";
import { listen, onScopeDispose, shallowReactive, watch } from "./vue.js";

export const LINES_MAX = 5000;
const TAIL = 500;
const FLUSH_MS = 150;
const RETRY_MS = 2000;

/** Return a filter that drops the records that `lines` already has. Several can share a millisecond. */
function withoutRepeats(lines) {
  const ends = new Map();
  for (const { allocation, at_ms } of lines) {
    const end = ends.get(allocation);
    ends.set(allocation, { at_ms, repeats: end?.at_ms === at_ms ? end.repeats + 1 : 1 });
  }
  return ({ allocation, at_ms }) => {
    const end = ends.get(allocation);
    if (!end || at_ms > end.at_ms) return true;
    if (at_ms < end.at_ms) return false;
    end.repeats -= 1;
    return end.repeats < 0;
  };
}

/**
 * Return the parameters that ask for all that `lines` lack, as far as the buffer holds it.
 * The stored logs also have the last lines of a replica that was replaced meanwhile.
 */
function catchUp(lines) {
  const lastTimes = new Map(lines.filter((line) => line.allocation).map((line) => [line.allocation, line.at_ms]));
  if (lastTimes.size === 0) return { tail: LINES_MAX };
  return { history: true, since_ms: Math.min(...lastTimes.values()) - 1, limit: LINES_MAX };
}

/** Stream `/v1/logs` with the parameters `query()` into `lines`, oldest first. */
export function useLogs(query) {
  const state = shallowReactive({ lines: [], error: null, isConnected: false });
  const path = (range) => withQuery("/v1/logs", { ...query(), ...range });
  let hasBegun = false;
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
    const range = hasBegun && query().follow ? catchUp(state.lines) : { tail: TAIL };
    const isNew = withoutRepeats(state.lines);
    try {
      for await (const records of streamLines(path(range), signal)) {
        if (signal.aborted) return;
        hasBegun = true;
        Object.assign(state, { error: null, isConnected: true });
        const fresh = records.filter(isNew);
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
    hasBegun = false;
    pending = [];
    Object.assign(state, { lines: [], error: null });
    connect();
  }

  const flusher = setInterval(flush, FLUSH_MS);
  watch(() => path({}), restart, { immediate: true });
  listen(document, "visibilitychange", connect);
  onScopeDispose(() => {
    disconnect();
    clearInterval(flusher);
  });
  return state;
}
