// The dialogs that cordon and drain a node, and that end either.

import { get, nodePath, post, withQuery } from "../app/api.js";
import { el } from "../app/vue.js";
import { button } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { choiceCheckbox, openPlanDialog, withFlag } from "./plan-dialog.js";

const reasonField = () => field("Reason (optional)", el("input", { name: "reason" }));

function confirmCordon({ id, name }) {
  openDialog({
    title: `Cordon ${name}?`,
    body: () => [el("p", "Running replicas stay, but no new ones are placed here."), reasonField()],
    confirm: "Cordon",
    done: `Cordoned ${name}`,
    run: ({ reason }) => post(nodePath(id, "/cordon"), { reason }),
  });
}

function confirmUndrain({ id, name }) {
  openDialog({
    title: `Make ${name} schedulable?`,
    body: () => el("p", "New replicas can be placed here again."),
    confirm: "Make schedulable",
    done: `Scheduling resumed on ${name}`,
    run: () => post(nodePath(id, "/undrain")),
  });
}

function confirmDrain({ id, name }) {
  openPlanDialog({
    title: `Drain ${name}?`,
    choices: { with_volumes: false },
    form: (choices) => [
      reasonField(),
      choiceCheckbox(choices, "with_volumes", withFlag("Move its volumes too", "--with-volumes")),
    ],
    plan: (request) => get(withQuery(nodePath(id, "/drain/plan"), request)),
    apply: (request, { reason }) => post(nodePath(id, "/drain"), { ...request, reason }),
    confirm: "Drain",
    done: `Draining ${name}`,
    isDestructive: true,
  });
}

export function nodeActions(node) {
  const role = "admin";
  return [
    node.availability === "active"
      ? button("Cordon", () => confirmCordon(node), { role })
      : button("Make schedulable", () => confirmUndrain(node), { role }),
    // A drain that leaves volumes behind can be repeated with them.
    button("Drain", () => confirmDrain(node), { role, kind: "caution" }),
  ];
}
