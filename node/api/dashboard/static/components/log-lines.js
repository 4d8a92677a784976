// Log lines on screen and as a download.

import { saveFile } from "../app/api.js";
import { clockTime, dateTime, dayAndTime, replicaName, serviceName } from "../app/format.js";
import { component, el } from "../app/vue.js";

export const escapePattern = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/** Return the pattern that finds and highlights `text`, or null without one. */
export const literalPattern = (text, flags = "i") => (text ? new RegExp(`(${escapePattern(text)})`, flags) : null);

const source = (line) => (line.allocation ? `${serviceName(line.service)}.${line.slot + 1}` : "orca");

function highlight(text, pattern) {
  return pattern ? text.split(pattern).map((part, index) => (index % 2 ? el("mark", part) : part)) : text;
}

/** A component, so that existing lines are not rendered again. `isDetailed` adds the day, project and revision. */
export const LogLine = component(["line", "pattern", "isDetailed"], (props) => () => {
  const { line, pattern, isDetailed } = props;
  return el(
    "div.log-line",
    { class: { stderr: line.stream === "stderr", gap: line.stream === "orca", detailed: isDetailed } },
    el("time", { title: dateTime(line.at_ms) }, (isDetailed ? dayAndTime : clockTime)(line.at_ms)),
    el(
      "span.source",
      { class: `series-${line.slot % 8}` },
      isDetailed || !line.allocation ? source(line) : replicaName(line),
    ),
    isDetailed &&
      line.revision &&
      el("span.revision", { title: "This replica was replaced" }, `revision ${line.revision}`),
    el("span.text", highlight(line.text, pattern)),
  );
});

export function downloadLines(name, lines) {
  const text = lines.map((line) => `${new Date(line.at_ms).toISOString()} ${source(line)} ${line.text}\n`);
  saveFile(new Blob(text, { type: "text/plain" }), `${name}.log`);
}
