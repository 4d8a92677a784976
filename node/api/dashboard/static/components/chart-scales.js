// Scales and axis ticks for charts.

const DAY_S = 86_400;
const TIME_STEPS_S = [1, 2, 5, 15, 30, 60, 180, 360, 720, 1440].map((minutes) => minutes * 60);

/** Return the function that maps one interval onto another. Values outside it are clamped. */
export function linearScale([from, to], [start, end]) {
  return (value) => start + (end - start) * Math.min(Math.max((value - from) / (to - from || 1), 0), 1);
}

/** Return up to six round values, from 0 to at least `top`. A binary step is a power of two. */
export function valueTicks(top, isBinary) {
  const magnitude = 10 ** Math.floor(Math.log10(top / 5));
  const decimal = magnitude * ([1, 2, 5].find((factor) => 5 * factor * magnitude >= top) ?? 10);
  const step = isBinary ? 2 ** Math.ceil(Math.log2(top / 5)) : decimal;
  return Array.from({ length: Math.ceil(top / step) + 1 }, (_, index) => index * step);
}

/** Return at most about `countMax` round local times in the range, each as `{ atS, label }`. */
export function timeTicks({ fromS, toS }, countMax) {
  const leastS = (toS - fromS) / countMax;
  const stepS = TIME_STEPS_S.find((step) => step >= leastS) ?? Math.ceil(leastS / DAY_S) * DAY_S;
  const format = new Intl.DateTimeFormat(
    "en-GB",
    stepS >= DAY_S ? { month: "short", day: "numeric" } : { timeStyle: "short" },
  );
  const offsetS = (atS) => new Date(atS * 1000).getTimezoneOffset() * 60;
  const ticks = [];
  for (
    let localS = Math.ceil((fromS - offsetS(fromS)) / stepS) * stepS;
    localS <= toS - offsetS(toS);
    localS += stepS
  ) {
    const atS = localS + offsetS(localS + offsetS(localS));
    ticks.push({ atS, label: format.format(atS * 1000) });
  }
  return ticks;
}
