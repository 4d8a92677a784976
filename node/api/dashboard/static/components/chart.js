// A time series chart, drawn as SVG.

import { clockTime, dateTime } from "../app/format.js";
import { component, el, h, onMounted, onScopeDispose, ref } from "../app/vue.js";
import { empty } from "./basics.js";
import { linearScale, timeTicks, valueTicks } from "./chart-scales.js";

const HEIGHT = 180;
const MARGIN = { top: 10, right: 18, bottom: 24, left: 66 };
const COLORS = 8;
const LEGEND_MAX = 12;
const DAY_S = 86_400;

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
  const top = lines.flatMap((line) => line.points).reduce((peak, [, value]) => Math.max(peak, value), unit.minimum);
  const yTicks = valueTicks(top, unit.isBinary);
  const times = [range.fromS, range.toS];
  const pixels = [MARGIN.left, width - MARGIN.right];
  const y = linearScale([0, yTicks.at(-1)], [HEIGHT - MARGIN.bottom, MARGIN.top]);
  return { x: linearScale(times, pixels), timeAt: linearScale(pixels, times), y, yTicks };
}

function axes({ x, y, yTicks }, { range, unit }, width) {
  const xTicks = timeTicks(range, width > 480 ? 7 : 4);
  return [
    yTicks.map((tick) => [
      el("line.grid", { x1: MARGIN.left, x2: width - MARGIN.right, y1: y(tick), y2: y(tick) }),
      el("text", { x: MARGIN.left - 8, y: y(tick) + 4, "text-anchor": "end" }, unit.format(tick)),
    ]),
    xTicks.map(({ atS, label }) => el("text", { x: x(atS), y: HEIGHT - 6, "text-anchor": "middle" }, label)),
  ];
}

function curves({ x, y }, { lines, range }) {
  const line = (points) => `M${points.map(([atS, value]) => `${x(atS)},${y(value)}`).join("L")}`;
  const area = (points) => `${line(points)}V${y(0)}H${x(points[0][0])}Z`;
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
  onMounted(() => observer.observe(element.value));
  onScopeDispose(() => observer.disconnect());

  function plot() {
    if (props.lines.length === 0) return empty("No data", props.whenEmpty);
    if (!width.value) return null;
    const scales = makeScales(props, width.value);
    const cursorX = scales.x(hoverS.value);
    return [
      el(
        "svg",
        {
          width: width.value,
          height: HEIGHT,
          role: "img",
          "aria-label": `${props.title} over time`,
          onPointermove: (event) => (hoverS.value = scales.timeAt(event.offsetX)),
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
