// The dialogs that restore a project, and that undo or cancel a restore.

import { post, projectPath } from "../app/api.js";
import { instantOf, LOCAL_ZONE, zonedTime } from "../app/format.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { choiceCheckbox, choiceInput, choiceSelect, openPlanDialog, withFlag } from "./plan-dialog.js";

const DEFAULTS = { keeps_release: false, keeps_secrets: false, returns_secrets: false, skip: "", source: "" };
const SOURCES = [
  ["", "Whatever is latest"],
  ["snapshots", "Snapshots"],
  ["repository", "Backups"],
];
const UNDOINGS = {
  restore: { label: "Undo restore", done: "Undoing the restore of" },
  undo: { label: "Redo", done: "Taking back the undo of" },
  update: { label: "Undo update", done: "Undoing the update of" },
};

function restoreOptions(choices) {
  const skip = choiceInput(choices, "skip", { placeholder: "Comma-separated", autocomplete: "off" });
  const hasFixedSource = choices.is_undo || choices.backup;
  return [
    el(
      "div.row",
      choiceCheckbox(choices, "keeps_release", withFlag("Keep the code", "--keep-release")),
      choiceCheckbox(choices, "keeps_secrets", withFlag("Keep new secrets", "--keep-secrets")),
      choiceCheckbox(choices, "returns_secrets", withFlag("Use earlier secrets", "--earlier-secrets")),
    ),
    el(
      "div.columns",
      field(withFlag("Volumes to leave as they are", "--skip"), skip),
      !hasFixedSource && choiceSelect(choices, "source", "Take the data from", SOURCES, "--from"),
    ),
  ];
}

const requestOf = ({ skip, ...choices }) => ({ ...choices, skip: skip.split(/[\s,]+/).filter(Boolean) });

function openRestore(project, options) {
  openPlanDialog({
    form: restoreOptions,
    request: requestOf,
    plan: (request) => post(projectPath(project, "/restore/plan"), request),
    apply: (request) => post(projectPath(project, "/restore"), request),
    confirm: "Restore",
    done: `Restoring ${project}`,
    isDestructive: true,
    ...options,
  });
}

/** Restore a snapshot or a backup. Its exact instant is sent, because snapshots can be less than a second apart. */
export function confirmRestoreOf(project, { at_ms, backup }) {
  const target = backup ? { backup } : { at_ms };
  openRestore(project, {
    title: `Restore ${project} to ${zonedTime(at_ms)}?`,
    choices: { ...DEFAULTS, ...target },
  });
}

export function confirmRestoreBefore(project, deploy) {
  openRestore(project, {
    title: `Restore ${project} to before deploy ${deploy}?`,
    choices: { ...DEFAULTS, before_release: deploy },
  });
}

export function confirmRestoreToTime(project) {
  const zones = [...new Set([LOCAL_ZONE, "UTC"])].map((zone) => [zone, zone]);
  const timeInput = (choices) => choiceInput(choices, "time", { type: "datetime-local", step: 1, required: true });
  openRestore(project, {
    title: `Restore ${project} to a time`,
    asksFirst: true,
    choices: { ...DEFAULTS, time: "", zone: LOCAL_ZONE },
    form: (choices) => [
      el("div.columns", field("Time", timeInput(choices)), choiceSelect(choices, "zone", "Time zone", zones)),
      restoreOptions(choices),
    ],
    request: ({ time, zone, ...others }) => ({ ...requestOf(others), at_ms: instantOf(time, zone) }),
  });
}

export function undoButton(project, { is_undo, is_update }) {
  const { label, done } = UNDOINGS[(is_update && "update") || (is_undo && "undo") || "restore"];
  const options = {
    title: `${label}: bring back the replaced data of ${project}?`,
    choices: { ...DEFAULTS, is_undo: true },
    confirm: label,
    done: `${done} ${project}`,
  };
  return button(label, () => openRestore(project, options), { role: "deployer", kind: "small" });
}

export function confirmCancel(project) {
  openDialog({
    title: `End the restore of ${project}?`,
    body: () => el("p", "The project runs again with the data from before the restore."),
    confirm: "End restore",
    done: `Ending the restore of ${project}`,
    isDestructive: true,
    run: () => post(projectPath(project, "/restore/cancel")),
  });
}
