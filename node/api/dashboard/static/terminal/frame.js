// Runs xterm.js for the exec tab, which owns the connection. Only this frame's policy allows generated styles.

const { createApp, h } = window.Vue;

const OPTIONS = {
  cursorBlink: true,
  fontFamily: 'ui-monospace, "SF Mono", Menlo, Consolas, "DejaVu Sans Mono", monospace',
  fontSize: 13,
  scrollback: 5000,
  theme: { background: "#0d1420", foreground: "#dbe2ec" },
};

/** Return the library's component with a render function in place of its template, which would need `eval`. */
function terminalComponent() {
  let found;
  window.trame_xterm.install({ component: (_, definition) => (found = definition) });
  return { ...found, render: () => h("div", { ref: "elem" }) };
}

window.openTerminal = ({ onInput, onResize }) => {
  if (!window.trame_xterm || window.isRecovering) return null;
  const size = { rows: 24, columns: 80 };
  const terminal = createApp(terminalComponent(), {
    options: OPTIONS,
    listen: ["input", "resize"],
    onInput,
    onResize: ({ rows, cols }) => onResize(Object.assign(size, { rows, columns: cols })),
  }).mount("#terminal");
  terminal.fit();
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  return { size, write: terminal.write, reset: terminal.reset, focus: terminal.focus };
};
