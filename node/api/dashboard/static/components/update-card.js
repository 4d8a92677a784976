// The images that a project follows, its latest update, and the buttons that apply or skip new images.

import { post, projectPath } from "../app/api.js";
import { withUserNames } from "../app/cluster.js";
import { capitalize } from "../app/format.js";
import { el } from "../app/vue.js";
import { button, card, facts, linkToService, muted, nodeText, time } from "./basics.js";
import { openDialog } from "./dialog.js";
import { table } from "./table.js";

const COLUMNS = [
  { title: "Service", cell: (image) => [linkToService(image.service), el("div.detail", image.image)] },
  { title: "State", cell: (image) => nodeText(withUserNames(image.text)) },
  { title: "Checked", kind: "wide", cell: (image) => time(image.checked_at_ms) },
];
const ACTIONS = {
  apply: {
    effect: "They are rehearsed on a copy of the data first. Clients may then have to wait while they are applied.",
    done: "The update has begun",
  },
  skip: { effect: "Updates and deploys leave them out. Later images are still followed.", done: "Skipped the images" },
};

function actionButton(project, action) {
  const label = capitalize(action);
  const dialog = {
    title: `${label} the new images of ${project}?`,
    body: () => el("p", ACTIONS[action].effect),
    confirm: label,
    done: ACTIONS[action].done,
    run: () => post(projectPath(project, `/updates/${action}`)),
  };
  return button(label, () => openDialog(dialog), { role: "deployer", kind: "small" });
}

export function updateCard(project, { images, updates: [update] }) {
  if (images.length === 0 && !update) return null;
  const isRunning = update && !update.ended_at_ms;
  const canAct = !isRunning && images.some((image) => image.state === "pending");
  const latest = update && [nodeText(capitalize(update.text)), " ", muted(time(update.began_at_ms))];
  const content = [
    update && el("div.card-body", facts([[isRunning ? "Running update" : "Last update", latest]])),
    images.length > 0 && table(COLUMNS, images, null, { rowKey: (image) => image.service }),
  ];
  const buttons = canAct && el("div.row", actionButton(project, "apply"), actionButton(project, "skip"));
  return card("Updates", content, buttons);
}
