// The previews of a project, and the dialog that starts one.

import { post, projectPath } from "../app/api.js";
import { capitalize } from "../app/format.js";
import { navigate, projectLink } from "../app/router.js";
import { el } from "../app/vue.js";
import { badge, button, card, empty, muted, nodeText } from "./basics.js";
import { servicePlan } from "./deploy-form.js";
import { field } from "./dialog.js";
import { choiceCheckbox, choiceInput, choiceSelect, openPlanDialog, withFlag } from "./plan-dialog.js";
import { removeButton } from "./project-actions.js";

const LIFETIMES_IN_HOURS = [
  ["1", "After an hour"],
  ["24", "After a day"],
  ["72", "After 3 days"],
  ["336", "After 14 days"],
  ["", "Never"],
];
const ALLOWANCES = { outgoing: "Allow outgoing connections", schedules: "Run schedules" };

function form(choices) {
  const name = choiceInput(choices, "name", { required: true, autocapitalize: "none" });
  const allowances = Object.entries(ALLOWANCES).map(([allowance, label]) =>
    choiceCheckbox(choices, allowance, withFlag(label, `--allow ${allowance}`)),
  );
  return [
    el("div.columns", field("Name", name), choiceSelect(choices, "hours", "Delete", LIFETIMES_IN_HOURS)),
    el("div.row", choiceCheckbox(choices, "copies_secrets", "Copy the secrets"), allowances),
  ];
}

function confirmPreview(project, name, atMs) {
  openPlanDialog({
    title: `Start a preview of ${project}`,
    asksFirst: true,
    choices: { name, hours: "72", copies_secrets: false, outgoing: false, schedules: false },
    form,
    request: (choices) => ({
      name: choices.name.trim(),
      at_ms: atMs,
      expires_s: choices.hours ? Number(choices.hours) * 3600 : null,
      allows: Object.keys(ALLOWANCES).filter((allowance) => choices[allowance]),
      copies_secrets: choices.copies_secrets,
    }),
    plan: (request) => post(projectPath(project, "/previews/plan"), request),
    details: ({ deploy }) => el("details", el("summary", "Settings and placement"), deploy.services.map(servicePlan)),
    apply: async (request) => {
      const reply = await post(projectPath(project, "/previews"), request);
      navigate(projectLink(request.name));
      return reply;
    },
    confirm: "Start preview",
    done: `Starting a preview of ${project}`,
  });
}

/** Without `atMs`, the preview gets the present data. */
export function previewButton(label, { project, preview_name, preview_obstacle }, atMs) {
  const options = { role: "deployer", kind: "small", disabled: capitalize(preview_obstacle) };
  return button(label, () => confirmPreview(project.name, preview_name, atMs), options);
}

function previewItem(project) {
  const { name, condition, preview_text } = project;
  const nameLink = el("a.name", { href: projectLink(name) }, name);
  const title = el("div.row", nameLink, badge(condition), el("span.push", removeButton(project, "small caution")));
  return el("li", { key: name }, title, muted(nodeText(capitalize(preview_text))));
}

export function previewCard(details) {
  const { previews } = details;
  const start = previewButton("Start a preview", details);
  const whenEmpty = empty("No previews", "A preview runs beside the project, on a copy of its data.");
  return card("Previews", previews.length > 0 ? el("ul.items", previews.map(previewItem)) : whenEmpty, start);
}
