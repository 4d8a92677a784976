// The times to which a project can return, on a timeline and as a list, and the state of its last restore.

import { projectPath } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { capitalize, duration, LOCAL_ZONE, nodeNow, zonedTime } from "../app/format.js";
import { usePoll } from "../app/polling.js";
import { denial } from "../app/session.js";
import { component, el, h } from "../app/vue.js";
import { button, card, empty, exactTime, muted, nodeText, notice, time, withCode } from "./basics.js";
import { browseFiles } from "./file-browser.js";
import { previewButton } from "./preview-card.js";
import { confirmCancel, confirmRestoreOf, confirmRestoreToTime, undoButton } from "./restore-actions.js";
import { table } from "./table.js";

const MINUTE_MS = 60_000;
const TICK_AGES_MS = [1, 10, 60, 360, 1440, 10_080, 43_200, 525_600].map((minutes) => minutes * MINUTE_MS);
const MARKS = { snapshot: "Snapshot", backup: "Backup", deploy: "Deploy" };
const SMALL_ACTION = { role: "deployer", kind: "small" };

const pointKey = ({ at_ms, backup }) => `${at_ms} ${backup}`;

/** History is thinned as it ages, so a logarithmic scale spreads its snapshots about evenly. */
const scaled = (ageMs) => Math.log1p(Math.max(0, ageMs) / (MINUTE_MS / 2));

// A component, so that the clock re-renders only the timeline.
const Timeline = component(["project", "points", "deploys"], (props) => () => {
  const ageOf = ({ at_ms }) => nodeNow() - at_ms;
  const oldestMs = ageOf(props.points.at(-1));
  const spanMs = TICK_AGES_MS.find((ageMs) => ageMs >= oldestMs) ?? oldestMs;
  const position = (ageMs) => ({ left: `${100 - (100 * scaled(ageMs)) / scaled(spanMs)}%` });

  // The list below has the same actions for the keyboard.
  const pointMark = (point) =>
    el("button.mark", {
      key: pointKey(point),
      class: point.backup ? "backup" : "snapshot",
      style: position(ageOf(point)),
      title: `${zonedTime(point.at_ms)} ${point.note}`,
      tabindex: -1,
      disabled: Boolean(denial("deployer")),
      onClick: () => confirmRestoreOf(props.project, point),
    });
  const deployMark = (deploy) =>
    el("span.mark.deploy", {
      style: position(ageOf(deploy)),
      title: `Deploy ${deploy.number}, ${zonedTime(deploy.at_ms)}`,
    });
  const tick = (ageMs) => el("span.tick", { style: position(ageMs) }, ageMs ? `−${duration(ageMs)}` : "now");

  const deploys = props.deploys.filter((deploy) => ageOf(deploy) <= spanMs);
  const ticks = [0, ...TICK_AGES_MS.filter((ageMs) => ageMs <= spanMs).slice(-4)];
  const legend = Object.entries(MARKS).map(([kind, label]) => el("li", el("span.mark", { class: kind }), label));
  return el(
    "div.card-body",
    el("div.time-axis", ticks.map(tick), deploys.map(deployMark), props.points.map(pointMark)),
    el("ul.legend", legend, el("li.push", `Times are in ${LOCAL_ZONE}`)),
  );
});

function pointTable(details, points) {
  const actions = (point) => [
    button("Files", () => browseFiles(details.project.name, point), SMALL_ACTION),
    previewButton("Preview", details, point.at_ms),
    button("Restore", () => confirmRestoreOf(details.project.name, point), SMALL_ACTION),
  ];
  const columns = [
    {
      title: "Data of",
      cell: (point) => [
        exactTime(point.at_ms),
        el("div.detail", time(point.at_ms), point.note && ` · ${capitalize(point.note)}`),
      ],
    },
    { title: "", kind: "number", cell: (point) => el("div.row.end", actions(point)) },
  ];
  return table(columns, points, null, { pageSize: 6, rowKey: pointKey });
}

export const RestoreCard = component(["details"], (props) => {
  const project = props.details.project.name;
  // They are polled separately, because the backups are needed most when the owner of the snapshots is gone.
  const polls = {
    snapshots: usePoll(() => projectPath(project, "/restore?snapshots=true"), 5000),
    backups: usePoll(() => projectPath(project, "/restore?backups=true"), 120_000),
  };

  function content() {
    const sources = Object.entries(polls);
    const points = sources.flatMap(([kind, poll]) => poll.data?.[kind] ?? []).sort((a, b) => b.at_ms - a.at_ms);
    const problems = sources
      .filter(([, poll]) => poll.error)
      .map(([kind, poll]) => notice("warn", `Cannot list the ${kind}: ${poll.error.message}`));

    if (points.length > 0)
      return [
        problems,
        h(Timeline, { project, points, deploys: props.details.deploys }),
        pointTable(props.details, points),
      ];
    if (problems.length > 0) return problems;
    if (sources.some(([, poll]) => !poll.data)) return el("div.empty", { "aria-busy": "true" }, "Loading…");
    return empty(
      "No snapshots or backups",
      withCode("Deploy with `x-orca: {history: true}`, or set up backups. See orca/docs/restore.md"),
    );
  }

  return () =>
    card(
      "Restorable times",
      content(),
      button("Restore to a time", () => confirmRestoreToTime(project), SMALL_ACTION),
    );
});

/** The last restore, for as long as it runs or can be undone, or if it has failed. */
export function restoreNotice({ project, restore, undo_until_ms }) {
  const isRunning = restore && restore.phase !== "done" && restore.phase !== "failed";
  if (!(isRunning || restore?.can_undo || restore?.failure)) return null;

  const canEnd = isRunning && restore.phase !== "reverting";
  const text = el(
    "div",
    el("p", nodeText(capitalize(withUserNames(restore.text)))),
    restore.can_undo && muted("The replaced data is kept until ", exactTime(undo_until_ms)),
  );
  return notice(
    restore.failure ? "bad" : "info",
    el(
      "div.row.spread",
      text,
      canEnd && button("End restore", () => confirmCancel(project), SMALL_ACTION),
      restore.can_undo && undoButton(project, restore),
    ),
  );
}
