// A time series chart. D3 computes the scales, ticks and paths, and Vue renders them as SVG.

import { clockTime, dateTime } from "../app/format.js";
import { component, el, h, onMounted, onScopeDispose, ref, shallowRef } from "../app/vue.js";
import { empty, errorBox } from "./basics.js";

const HEIGHT = 180;
const MARGIN = { top: 10, right: 18, bottom: 24, left: 66 };
const COLORS = 8;
const LEGEND_MAX = 12;
const DAY_S = 86_400;

const d3 = shallowRef(null);
const hasFailed = ref(false);
let script;

function loadD3() {
  if (script) return;
  // A script element cannot be given a URL under Trusted Types without a policy. This one allows only D3.
  const url = "/ui/lib/d3.js";
  const policy = window.trustedTypes?.createPolicy("d3", { createScriptURL: () => url });
  script = document.createElement("script");
  script.charset = "utf-8";
  script.src = policy?.createScriptURL("") ?? url;
  script.onload = () => (d3.value = window.d3);
  script.onerror = () => (hasFailed.value = true);
  document.head.append(script);
}

/** Split `points` where samples are missing, so that a gap is not drawn as data. */
function segments(points, stepS) {
  const found = [];
  points.forEach((point, index) => {
    if (index === 0 || point[0] - points[index - 1][0] > 2.5 * stepS) found.push([]);
    found.at(-1).push(point);
  });
  return found;
}

function makeScales({ lines, range, unit }, width) {
  const peak = d3.value.max(lines, (line) => d3.value.max(line.points, (point) => point[1]));
  const top = Math.max(peak, unit.minimum);
  const base = unit.isBinary ? 1024 ** Math.floor(Math.log2(top) / 10) : 1; // round ticks in KiB, MiB or GiB
  const rounded = d3.value.scale.linear().domain([0, top / base]).nice(4);
  const x = d3.value.time.scale().domain([range.fromS * 1000, range.toS * 1000]).range([MARGIN.left, width - MARGIN.right]);
  const y = d3.value.scale.linear().domain([0, rounded.domain()[1] * base]).range([HEIGHT - MARGIN.bottom, MARGIN.top]);
  return { x: x.clamp(true), y, yTicks: rounded.ticks(4).map((tick) => tick * base) };
}

function axes({ x, y, yTicks }, { range, unit }, width) {
  const label = d3.value.time.format(range.toS - range.fromS > DAY_S ? "%b %e" : "%H:%M");
  const xTicks = x.ticks(width > 480 ? 5 : 3);
  return [
    yTicks.map((tick) => [
      el("line.grid", { x1: MARGIN.left, x2: width - MARGIN.right, y1: y(tick), y2: y(tick) }),
      el("text", { x: MARGIN.left - 8, y: y(tick) + 4, "text-anchor": "end" }, unit.format(tick)),
    ]),
    xTicks.map((tick) => el("text", { x: x(tick), y: HEIGHT - 6, "text-anchor": "middle" }, label(tick))),
  ];
}

function curves({ x, y }, { lines, range }) {
  const atTime = (point) => x(point[0] * 1000);
  const atValue = (point) => y(point[1]);
  const line = d3.value.svg.line().x(atTime).y(atValue);
  const area = d3.value.svg.area().x(atTime).y0(y(0)).y1(atValue);
  return lines.map(({ points }, index) =>
    el(
      "g",
      { class: `series-${index % COLORS}` },
      segments(points, range.stepS).map((segment) => [
        lines.length === 1 && el("path.area", { d: area(segment) }),
        el("path.line", { d: line(segment.length > 1 ? segment : [segment[0], segment[0]]) }),
      ]),
    ),
  );
}

function legend({ lines, range, unit }, hoverS) {
  const entry = ({ label, points }, index) => {
    const point = hoverS ? points.find(([atS]) => Math.abs(atS - hoverS) <= range.stepS) : points.at(-1);
    const swatch = el("span.swatch", { class: `series-${index % COLORS}` });
    return el("li", swatch, label, el("strong", point ? unit.format(point[1]) : "–"));
  };
  const hidden = lines.length - LEGEND_MAX;
  return el("ul.legend", lines.slice(0, LEGEND_MAX).map(entry), hidden > 0 && el("li", `and ${hidden} more`));
}

const Chart = component(["title", "lines", "range", "unit", "whenEmpty"], (props) => {
  const element = ref(null);
  const width = ref(0);
  const hoverS = ref(0);
  const observer = new ResizeObserver(([entry]) => (width.value = entry.contentRect.width));
  loadD3();
  onMounted(() => observer.observe(element.value));
  onScopeDispose(() => observer.disconnect());

  function plot() {
    if (hasFailed.value) return errorBox({ message: "cannot load the chart library from the node" });
    if (props.lines.length === 0) return empty("No data", props.whenEmpty);
    if (!d3.value || !width.value) return null;
    const scales = makeScales(props, width.value);
    const cursorX = scales.x(hoverS.value * 1000);
    return [
      el(
        "svg",
        {
          width: width.value,
          height: HEIGHT,
          role: "img",
          "aria-label": `${props.title} over time`,
          onPointermove: (event) => (hoverS.value = scales.x.invert(event.offsetX) / 1000),
          onPointerleave: () => (hoverS.value = 0),
        },
        axes(scales, props, width.value),
        curves(scales, props),
        hoverS.value > 0 && el("line.cursor", { x1: cursorX, x2: cursorX, y1: MARGIN.top, y2: HEIGHT - MARGIN.bottom }),
      ),
      legend(props, hoverS.value),
    ];
  }

  return () => {
    const formatTime = props.range.toS - props.range.fromS >= DAY_S ? dateTime : clockTime;
    const hovered = hoverS.value > 0 && el("span.muted", formatTime(hoverS.value * 1000));
    return el("section.card", el("header", el("h2", props.title), hovered), el("div.chart", { ref: element }, plot()));
  };
});

/**
 * `lines` are `{ label, points }`, where a point is `[unixSeconds, value]`. `range` is `{ fromS, toS, stepS }`. `unit`
 * has a `format(value)` and the `minimum` height of the axis.
 */
export const chart = (title, lines, range, unit, whenEmpty = "") => h(Chart, { title, lines, range, unit, whenEmpty });
