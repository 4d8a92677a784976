// A dialog that shows the node's plan for an action, and applies exactly that plan.

import { el, reactive, shallowReactive } from "../app/vue.js";
import { errorBox, nodeText, notice, select } from "./basics.js";
import { field, openDialog } from "./dialog.js";
import { table } from "./table.js";

function planText({ effect, columns, rows, lines, warnings }) {
  const tableColumns = columns.map((title, index) => ({ title, cell: (row) => nodeText(row[index]) }));
  const line = (text) => el("li", { class: { indented: text.startsWith(" ") } }, nodeText(text.trim()));
  return [
    rows.length > 0 && el("div.card", table(tableColumns, rows)),
    lines.length > 0 && el("ul.effects", lines.map(line)),
    warnings.map((warning) => notice("warn", nodeText(warning))),
    el("p", el("strong", `This ${effect}.`)),
  ];
}

/**
 * Besides the options of `openDialog`:
 * - `form(choices)` renders the controls that edit a copy of `choices`, and `request(choices)` turns them into a request.
 * - `plan(request)` fetches its plan, to which `details(plan)` may add. `apply(request, formValues)` carries it out.
 * - With `asksFirst`, the plan waits until the user has filled in the form.
 */
export function openPlanDialog({
  choices: initial = {},
  form,
  request = (chosen) => chosen,
  plan,
  details,
  apply,
  asksFirst,
  ...options
}) {
  const choices = reactive({ ...initial });
  const shown = shallowReactive({ choices: "", request: null, plan: null, error: null, isLoading: false });
  // A plan for other choices than those in the form must be neither shown nor confirmed.
  const currentPlan = () => (shown.choices === JSON.stringify(choices) ? shown.plan : null);

  async function loadPlan() {
    Object.assign(shown, { choices: JSON.stringify(choices), plan: null, error: null, isLoading: true });
    try {
      shown.request = request({ ...choices });
      shown.plan = await plan(shown.request);
    } catch (error) {
      shown.error = error;
    }
    shown.isLoading = false;
  }

  async function run(formValues) {
    try {
      const reply = await apply({ ...shown.request, plan: shown.plan.digest }, formValues);
      return newWarnings(reply, shown.plan.text);
    } catch (error) {
      // The cluster may have changed, so the next attempt needs a new plan and a new confirmation.
      shown.plan = null;
      throw error;
    }
  }

  function body() {
    const current = currentPlan();
    return [
      form?.(choices),
      shown.isLoading && el("p.muted", { "aria-busy": "true" }, "Planning…"),
      shown.error && errorBox(shown.error),
      current && el("section.action-plan", el("h3", "Plan"), planText(current.text), details?.(current)),
    ];
  }

  const firstStep = () => !currentPlan() && { label: "Show plan", run: loadPlan, isBusy: shown.isLoading };
  openDialog({ ...options, isLarge: true, body, firstStep, run });
  if (!asksFirst) loadPlan();
}

/** Return the warnings of a change that its `plan` has not shown already. */
export function newWarnings(reply, plan) {
  return { warnings: reply?.warnings?.filter((warning) => !plan.warnings.includes(warning)) };
}

/** The label of a control, with the CLI's flag for it, by which the node's errors and warnings name it. */
export const withFlag = (label, flag) => [label, " ", el("code", flag)];

/** An input that edits `choices[name]`. */
export function choiceInput(choices, name, attributes) {
  return el("input", {
    name,
    value: choices[name],
    onInput: (event) => (choices[name] = event.target.value),
    ...attributes,
  });
}

export function choiceCheckbox(choices, name, label) {
  const onChange = (event) => (choices[name] = event.target.checked);
  return el("label.checkbox", el("input", { type: "checkbox", name, checked: choices[name], onChange }), label);
}

export function choiceSelect(choices, name, label, options, flag) {
  return field(
    flag ? withFlag(label, flag) : label,
    select(label, options, choices[name], (value) => (choices[name] = value)),
  );
}
