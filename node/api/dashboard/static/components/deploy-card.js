// The deploys of a project, and the two ways back: a rollback of the code, and a restore of the code with its data.

import { get, post, projectPath } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { printable } from "../app/format.js";
import { el } from "../app/vue.js";
import { button, card, empty, tag, time } from "./basics.js";
import { openPlanDialog } from "./plan-dialog.js";
import { confirmRestoreBefore } from "./restore-actions.js";
import { table } from "./table.js";

function confirmRollback(project) {
  openPlanDialog({
    title: `Roll back ${project}?`,
    plan: () => get(projectPath(project, "/rollback/plan")),
    apply: (request) => post(projectPath(project, "/rollback"), request),
    confirm: "Roll back",
    done: `Rolling back ${project}`,
    isDestructive: true,
  });
}

function description({ number, at_ms, author, note, is_rollback, changes }) {
  const origin = el("span.muted.small", time(at_ms), author && ` by ${withUserNames(author)}`);
  return [
    el(
      "div.row",
      el("strong", `Deploy ${number}`),
      is_rollback && tag("Rollback", "Made by a rollback or a restore"),
      origin,
    ),
    note && el("div.detail", printable(note)),
    changes.map(({ text, tone }) => el("div.event.small", el("span.dot", { class: tone }), printable(text))),
  ];
}

export function deployCard({ project, deploys }) {
  const options = { role: "deployer", kind: "small" };
  const restoreButton = ({ number }) =>
    number > 1 && button("Restore to before", () => confirmRestoreBefore(project.name, number), options);
  const columns = [
    { title: "Deploy", cell: description },
    { title: "", kind: "number", cell: restoreButton },
  ];
  const list = table(columns, deploys, empty("No deploys on record"), {
    pageSize: 5,
    rowKey: (deploy) => deploy.number,
  });
  return card(
    "Deploys",
    list,
    button("Roll back", () => confirmRollback(project.name), options),
  );
}
