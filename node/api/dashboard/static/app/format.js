// Formatting of names, times and quantities.

import { ref } from "./vue.js";

/** The browser's time in milliseconds, updated every second. */
export const now = ref(Date.now());
setInterval(() => (now.value = Date.now()), 1000);

let nodeOffsetMs = 0;

/** Measure ages by the node's clock, which may differ from the browser's. */
export function setNodeTime(atMs) {
  now.value = Date.now();
  nodeOffsetMs = atMs - now.value;
}

export const nodeNow = () => now.value + nodeOffsetMs;

/** Capitalize the first word, unless it looks like a name such as `shop/web` or `n1`. */
export const capitalize = (text) => text.replace(/^[a-z](?=[a-z]*(\s|$))/, (letter) => letter.toUpperCase());
export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
export const serviceName = (id) => id.replace(/^default\//, "");
export const replicaName = (replica) => `${replica.service.split("/")[1]}.${replica.slot + 1}`;

export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 60) return `${seconds}s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)}m`;
  return seconds < 172_800 ? `${Math.floor(seconds / 3600)}h` : `${Math.floor(seconds / 86_400)}d`;
}

export function relativeTime(atMs) {
  const ageMs = nodeNow() - atMs;
  return ageMs < -2000 ? `in ${duration(-ageMs)}` : `${duration(ageMs)} ago`;
}

const CLOCK = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { month: "short", day: "2-digit" });
export const dayAndTime = (atMs) => `${DAY.format(atMs)} ${CLOCK.format(atMs)}`;
export const clockTime = (atMs) => CLOCK.format(atMs);
export const dateTime = (atMs) => DATE.format(atMs);

const ZONED = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "long" });
export const LOCAL_ZONE = ZONED.resolvedOptions().timeZone;
/** Format a time with its zone, so that it names one instant even in the hour when the clocks go back. */
export const zonedTime = (atMs) => ZONED.format(atMs);

/** Return the instant of a `datetime-local` value in "UTC" or the local `zone`. Throws unless there is exactly one. */
export function instantOf(text, zone) {
  const asUtcMs = Date.parse(`${text}Z`);
  if (Number.isNaN(asUtcMs)) throw new Error("enter a date and a time");
  if (zone === "UTC") return asUtcMs;

  // The offsets of the day before and the day after differ if the clocks change in between.
  const offsetMs = (atMs) => new Date(atMs).getTimezoneOffset() * 60_000;
  const offsets = new Set([offsetMs(asUtcMs - 86_400_000), offsetMs(asUtcMs + 86_400_000)]);
  const fitting = [...offsets].filter((offset) => offsetMs(asUtcMs + offset) === offset);
  if (fitting.length === 1) return asUtcMs + fitting[0];

  const problem = fitting.length === 0 ? "does not exist" : "occurs twice";
  throw new Error(`that time ${problem} in ${zone}, because the clocks change; enter it in UTC`);
}

export const number = (value) => String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)));
export const percent = (share) => `${Number((share * 100).toFixed(share < 0.1 ? 1 : 0))}%`;
export const cpu = (milli) =>
  milli >= 1000 ? count(Number(number(milli / 1000)), "core") : `${Number(milli.toFixed(1))}m`;
export const latency = (seconds) => (seconds >= 1 ? `${number(seconds)} s` : `${number(seconds * 1000)} ms`);

export function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${number(value / 1024 ** power)} ${units[power]}`;
}

// biome-ignore-start lint/suspicious/noControlCharactersInRegex: they are what this function removes
/** Remove color codes from program output, and replace characters that could hide or reorder text. */
export function printable(text) {
  return text
    .replace(/\x1b\[[0-9;?]*[A-Za-z]|\r$/g, "")
    .replace(/[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, "\ufffd");
}
// biome-ignore-end lint/suspicious/noControlCharactersInRegex: see above

/** Return whether `text` contains every word of `search`, ignoring case. */
export function matches(text, search = "") {
  const lower = text.toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => lower.includes(word));
}
