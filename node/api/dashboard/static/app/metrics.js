// Queries for time series, and their conversion to chart lines.

import { withQuery } from "./api.js";
import { bytes, cpu, latency, number, percent } from "./format.js";
import { usePoll } from "./polling.js";
import { route } from "./router.js";
import { hasAllProjects } from "./session.js";

const DEFAULT_RANGE_S = 600;

export const RANGES = [
  ["", "Last 10 minutes"],
  ["3600", "Last hour"],
  ["21600", "Last 6 hours"],
  ["86400", "Last 24 hours"],
  ["604800", "Last 7 days"],
];

export const UNITS = {
  cpu: { format: cpu, minimum: 10 },
  bytes: { format: bytes, minimum: 2 ** 20, isBinary: true },
  rate: { format: (value) => `${number(value)}/s`, minimum: 1 },
  latency: { format: latency, minimum: 0.01 },
  share: { format: percent, minimum: 0.1 },
  temperature: { format: (value) => `${Math.round(value)} °C`, minimum: 50 },
};

const rangeS = () => Number(RANGES.find(([key]) => key === route.query.range)?.[0]) || DEFAULT_RANGE_S;

/** Poll the series that match `query` over the time range in the URL. */
export const useSeries = (query) =>
  usePoll(() => withQuery("/v1/series", { ...query, since_s: rangeS(), points: 150 }), 5000);

export function rangeOf(reply) {
  const toS = reply.observation.at_ms / 1000;
  return { fromS: toS - rangeS(), toS, stepS: reply.step_s };
}

export const seriesOf = (reply, figure) => (reply.series ?? []).filter((one) => one.figure === figure && one.points);

/** Return one line for each `labelOf(series)`, combining simultaneous values with `combine`. */
export function linesOf(series, labelOf, combine = (a, b) => a + b) {
  const lines = new Map();
  for (const one of series) {
    const values = lines.get(labelOf(one)) ?? new Map();
    lines.set(labelOf(one), values);
    for (const [atS, mean] of one.points) values.set(atS, values.has(atS) ? combine(values.get(atS), mean) : mean);
  }
  return [...lines]
    .map(([label, values]) => ({ label, points: [...values].sort((a, b) => a[0] - b[0]) }))
    .sort((a, b) => a.label.localeCompare(b.label, "en", { numeric: true }));
}

/** Return a function that gives a node's current `{ cpu, memory, disk }` shares, which project-limited users cannot read. */
export function useNodeUsage() {
  const query = {
    of: "nodes",
    since_s: 20,
    points: 2,
    figure: ["node_cpu_share", "node_memory_share", "disk_free_share"],
  };
  const poll = usePoll(() => hasAllProjects() && withQuery("/v1/series", query), 5000);
  const latest = (node, figure) =>
    seriesOf(poll.data ?? {}, figure)
      .find((one) => one.node === node)
      ?.points.at(-1)[1];
  return (node) => {
    const free = latest(node, "disk_free_share");
    return {
      cpu: latest(node, "node_cpu_share"),
      memory: latest(node, "node_memory_share"),
      disk: free === undefined ? free : 1 - free,
    };
  };
}
