// Keyboard shortcuts.

import { openDialog } from "../components/dialog.js";
import { navigate } from "./router.js";
import { toggleTheme } from "./theme.js";
import { el, listen } from "./vue.js";

export function showShortcuts(sections) {
  const rows = [
    ...sections.map(({ key, label }) => [["g", key], `Go to ${label}`]),
    [["/"], "Search this page, or all services"],
    [["t"], "Switch theme"],
    [["?"], "Show this list"],
  ];
  const row = ([keys, text]) => [
    el(
      "dt",
      keys.map((key) => el("kbd", key)),
    ),
    el("dd", text),
  ];
  openDialog({ title: "Keyboard shortcuts", body: () => el("dl.facts", rows.map(row)) });
}

function focusSearch() {
  const field = document.querySelector("main input[type=search]");
  if (field) field.focus();
  else navigate("#/services?focus=search");
}

/** Handle shortcuts for the lifetime of the calling component. `g` followed by a section's `key` opens it. */
export function useShortcuts(sections) {
  const actions = { "/": focusSearch, t: toggleTheme, "?": () => showShortcuts(sections) };
  let previous = "";
  listen(document, "keydown", (event) => {
    const isTyping = event.target.closest("input, textarea, select, dialog");
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    const section = previous === "g" && sections.find(({ key }) => key === event.key);
    const action = section ? () => navigate(`#/${section.path}`) : actions[event.key];
    previous = event.key;
    if (!action) return;
    event.preventDefault();
    action();
  });
}
