// The dialogs that restore a project, and that undo or cancel a restore.

import { post, projectPath } from "../app/api.js";
import { instantOf, LOCAL_ZONE, zonedTime } from "../app/format.js";
import { el } from "../app/vue.js";
import { field, openDialog } from "./dialog.js";
import { choiceCheckbox, choiceInput, choiceSelect, openPlanDialog } from "./plan-dialog.js";

const KEEP_NOTHING = { keeps_release: false, keeps_secrets: false, returns_secrets: false };

function keepOptions(choices) {
  // The plan's warnings name the CLI's flags.
  return el(
    "div.row",
    choiceCheckbox(choices, "keeps_release", ["Keep the code", el("code", "--keep-release")]),
    choiceCheckbox(choices, "keeps_secrets", ["Keep new secrets", el("code", "--keep-secrets")]),
    choiceCheckbox(choices, "returns_secrets", ["Use earlier secrets", el("code", "--earlier-secrets")]),
  );
}

function openRestore(project, options) {
  openPlanDialog({
    form: keepOptions,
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
    choices: { ...KEEP_NOTHING, ...target },
  });
}

export function confirmRestoreBefore(project, deploy) {
  openRestore(project, {
    title: `Restore ${project} to before deploy ${deploy}?`,
    choices: { ...KEEP_NOTHING, before_release: deploy },
  });
}

export function confirmRestoreToTime(project) {
  const zones = [...new Set([LOCAL_ZONE, "UTC"])].map((zone) => [zone, zone]);
  const timeInput = (choices) => choiceInput(choices, "time", { type: "datetime-local", step: 1, required: true });
  openRestore(project, {
    title: `Restore ${project} to a time`,
    asksFirst: true,
    choices: { ...KEEP_NOTHING, time: "", zone: LOCAL_ZONE },
    form: (choices) => [
      el("div.columns", field("Time", timeInput(choices)), choiceSelect(choices, "zone", "Time zone", zones)),
      keepOptions(choices),
    ],
    request: ({ time, zone, ...kept }) => ({ ...kept, at_ms: instantOf(time, zone) }),
  });
}

export function confirmUndo(project) {
  openRestore(project, {
    title: `Undo the last restore of ${project}?`,
    choices: { ...KEEP_NOTHING, is_undo: true },
    confirm: "Undo restore",
    done: `Undoing the restore of ${project}`,
  });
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
