// Resource and traffic charts of a service.

import { linesOf, RANGES, rangeOf, seriesOf, UNITS, useSeries } from "../app/metrics.js";
import { component, el } from "../app/vue.js";
import { filterSelect, loaded } from "../components/basics.js";
import { chart } from "../components/chart.js";

export const MetricsTab = component(["service", "spec"], (props) => {
  const usage = useSeries({ of: "copies", service: props.service.id });
  const traffic = useSeries({ of: "services", service: props.service.id });

  function usageCharts(reply) {
    // During a rollout, the old and the new replica share a name.
    const lines = (figure) =>
      linesOf(seriesOf(reply, figure), (one) => `${props.service.name}.${one.slot + 1}`, Math.max);
    const hint = "No replica ran in this period.";
    return el(
      "div.columns",
      chart("CPU", lines("cpu_milli"), rangeOf(reply), UNITS.cpu, hint),
      chart("Memory", lines("memory_bytes"), rangeOf(reply), UNITS.bytes, hint),
    );
  }

  function trafficCharts(reply) {
    // Each node measures its own proxy. Rates add up, but percentiles do not, so those stay separate.
    const perNode = (figure) => linesOf(seriesOf(reply, figure), (one) => `via ${one.node_name}`);
    const total = linesOf(seriesOf(reply, "answers_per_s"), () => "All nodes");
    const hint = "No requests went through the ingress proxy.";
    return el(
      "div.columns.three",
      chart("Requests", total, rangeOf(reply), UNITS.rate, hint),
      chart("Latency (p95)", perNode("latency_p95_s"), rangeOf(reply), UNITS.latency, hint),
      chart("Errors (5xx)", perNode("error_share"), rangeOf(reply), UNITS.share, hint),
    );
  }

  return () => [
    el("div.row", filterSelect("range", "Time range", RANGES)),
    loaded(usage, usageCharts),
    traffic.data ? trafficCharts(traffic.data) : usage.data && loaded(traffic),
  ];
});
