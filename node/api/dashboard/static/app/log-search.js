// Searches the stored logs of all nodes, a page at a time from the newest line.

import { streamLines, withQuery } from "./api.js";
import { printable } from "./format.js";
import { onScopeDispose, shallowReactive } from "./vue.js";

const PAGE = 500;
const isGap = (record) => record.stream === "orca" && !record.allocation;

/** `result.lines` are oldest first. `result.gaps` name the nodes and periods that could not be searched. */
export function useLogSearch() {
  const result = shallowReactive({ lines: [], gaps: [], error: null, isBusy: false, hasOlder: false });
  let parameters;
  let controller;
  let nextKey = 0;

  async function loadOlder() {
    controller?.abort();
    controller = new AbortController();
    const { signal } = controller;
    // The node sends the oldest millisecond again, because a page may end within it.
    const until_ms = result.lines[0]?.at_ms ?? parameters.until_ms;
    const newer = result.lines.filter((line) => line.at_ms > until_ms);
    const limit = PAGE + result.lines.length - newer.length;
    const records = [];
    Object.assign(result, { isBusy: true, error: null });
    try {
      for await (const batch of streamLines(
        withQuery("/v1/logs", { ...parameters, history: true, until_ms, limit }),
        signal,
      )) {
        records.push(...batch.map((record) => ({ ...record, text: printable(record.text), key: nextKey++ })));
      }
    } catch (error) {
      if (!signal.aborted)
        Object.assign(result, {
          isBusy: false,
          error: "status" in error ? error : { message: "the search was interrupted" },
        });
      return;
    }
    if (signal.aborted) return;
    const lines = records.filter((record) => !isGap(record));
    const gaps = new Map([...result.gaps, ...records.filter(isGap)].map((gap) => [gap.text, gap]));
    Object.assign(result, {
      lines: [...lines, ...newer],
      gaps: [...gaps.values()],
      isBusy: false,
      hasOlder: lines.length >= limit,
    });
  }

  function search(wanted) {
    parameters = wanted;
    Object.assign(result, { lines: [], gaps: [], hasOlder: false });
    return loadOlder();
  }

  onScopeDispose(() => controller?.abort());
  return { result, search, loadOlder };
}
