// Modal dialogs that confirm an action, and the message that reports its success.

import { refreshAll } from "../app/polling.js";
import { component, el, h, listen, onMounted, onScopeDispose, ref, shallowRef } from "../app/vue.js";
import { errorBox, nodeText, notice } from "./basics.js";

const TOAST_MS = 5000;
const current = shallowRef(null);
const toast = ref("");
let toastTimer;

export function showToast(message) {
  toast.value = message;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (toast.value = ""), TOAST_MS);
}

/**
 * Open a dialog with a `title` and a `body()`. With `run`, it has a `confirm` button that calls `run(formValues)` and
 * then shows the message `done`. If `run` fails, the dialog stays open and shows the error. If it returns `warnings`,
 * another dialog shows them.
 * While `firstStep()` returns `{ label, run, isBusy }`, that step takes the place of the confirmation.
 */
export function openDialog(options) {
  current.value = { ...options, key: Symbol(), page: location.hash };
}

function reportSuccess(message, warnings = []) {
  if (warnings.length === 0) return showToast(message);
  openDialog({ title: message, body: () => warnings.map((warning) => notice("warn", nodeText(warning))) });
}

export const field = (label, control) => el("label.field", el("span", label), control);

const Dialog = component(["options"], ({ options }) => {
  const element = ref(null);
  const error = shallowRef(null);
  const isBusy = ref(false);
  const close = () => element.value?.close();
  const onClose = () => {
    if (current.value === options) current.value = null;
  };
  const canCancel = () => options.run && !isBusy.value; // closing does not stop what has been sent
  onMounted(() => element.value.showModal());

  async function onSubmit(event) {
    event.preventDefault();
    error.value = null;
    const step = options.firstStep?.();
    if (step) return step.run();
    if (!options.run) return; // Enter in a field of a dialog that only shows something

    isBusy.value = true;
    try {
      const reply = await options.run(Object.fromEntries(new FormData(event.target)));
      close();
      reportSuccess(options.done, reply?.warnings);
    } catch (failure) {
      error.value = failure;
      if (!element.value) showToast(`Failed: ${failure.message}`); // the user closed the dialog while waiting
    }
    isBusy.value = false;
    refreshAll();
  }

  function submitButton() {
    const step = options.firstStep?.();
    if (step) return el("button.button.primary", { key: "step", disabled: step.isBusy || isBusy.value }, step.label);

    // A double click, or a second Enter in a field, must not confirm a plan that nobody has read.
    const isAccidental = (event) =>
      event.detail > 1 || (event.detail === 0 && document.activeElement.matches("input, select"));
    const onClick = (event) => options.firstStep && isAccidental(event) && event.preventDefault();
    return el(
      "button.button",
      { key: "confirm", class: options.isDestructive ? "danger" : "primary", disabled: isBusy.value, onClick },
      options.confirm,
    );
  }

  return () =>
    el(
      "dialog",
      { ref: element, class: { large: options.isLarge }, "aria-labelledby": "dialog-title", onClose },
      el(
        "form",
        { onSubmit },
        el("h2", { id: "dialog-title" }, options.title),
        options.body(),
        error.value && errorBox(error.value),
        el(
          "footer.row",
          el("button.button", { type: "button", onClick: close }, canCancel() ? "Cancel" : "Close"),
          options.run && submitButton(),
        ),
      ),
    );
});

export const Overlays = component([], () => {
  onScopeDispose(() => (current.value = null));
  // A dialog is about the page that opened it.
  listen(window, "hashchange", () => {
    if (current.value?.page !== location.hash) current.value = null;
  });
  return () => [
    current.value && h(Dialog, { options: current.value, key: current.value.key }),
    el("div.toast", { role: "status", class: { shown: toast.value } }, toast.value),
  ];
});
