// An interactive terminal in a replica. Nothing runs until the user connects, so a link cannot start a command.

import { openSocket, withQuery } from "../app/api.js";
import { capitalize, replicaName } from "../app/format.js";
import { route, setQuery } from "../app/router.js";
import { denial } from "../app/session.js";
import { component, el, onScopeDispose, ref, shallowRef, watch } from "../app/vue.js";
import { button, card, empty, select } from "../components/basics.js";
import { canExec } from "../components/replica-table.js";

const encoder = new TextEncoder();

/** Split a command line at spaces, except inside quotes. */
const words = (line) =>
  (line.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []).map((word) => word.replace(/"([^"]*)"|'([^']*)'/g, "$1$2"));

export const ExecTab = component(["service", "spec"], (props) => {
  const command = ref("sh");
  const status = ref("Not connected");
  const socket = shallowRef(null);
  const connected = shallowRef(null); // the replica that `socket` leads to
  const terminal = shallowRef(null);
  const send = (message) => socket.value?.readyState === WebSocket.OPEN && socket.value.send(message);
  onScopeDispose(() => socket.value?.close());

  function disconnect(reason) {
    // Late output or the end of this socket must not reach the next session.
    Object.assign(socket.value, { onopen: null, onmessage: null, onclose: null }).close();
    socket.value = null;
    status.value = reason;
  }

  // The command is not started again by itself, because it may be one that must run only once.
  watch(
    () => route.query.replica,
    (chosen) => {
      if (!socket.value || chosen === connected.value.id) return;
      disconnect(`Disconnected from ${replicaName(connected.value)}`);
      terminal.value.reset();
    },
  );

  function onFrameLoad({ target }) {
    terminal.value = target.contentWindow.openTerminal?.({
      onInput: (text) => send(encoder.encode(text)),
      onResize: ({ rows, columns }) => send(JSON.stringify({ resize: [rows, columns] })),
    });
    status.value = terminal.value ? "Not connected" : "Cannot load the terminal from the node";
  }

  function connect(replica) {
    const query = {
      command: words(command.value),
      tty: true,
      stdin: true,
      env: "TERM=xterm-256color",
      ...terminal.value.size,
    };
    const opened = openSocket(withQuery(`/v1/allocations/${encodeURIComponent(replica.id)}/exec`, query));
    let ending = "The node refused the connection or is unreachable";
    socket.value = opened;
    connected.value = replica;
    setQuery({ replica: replica.id });
    status.value = "Connecting…";
    terminal.value.reset();
    opened.onopen = () => {
      status.value = `Connected to ${replicaName(replica)}`;
      ending = "Disconnected";
      terminal.value.focus();
    };
    opened.onmessage = ({ data }) => {
      if (typeof data !== "string") return terminal.value.write(new Uint8Array(data, 1));
      const { error, exit_code } = JSON.parse(data);
      ending = error ? capitalize(error.message) : `Exited with code ${exit_code}`;
    };
    opened.onclose = () => {
      socket.value = null;
      status.value = ending;
    };
  }

  return () => {
    if (denial("deployer")) return card("", empty("Exec is not available", `${denial("deployer")}.`));
    if (props.service.runtime === "wasm")
      return card("", empty("Exec is not available", "WebAssembly replicas have no shell."));
    const replicas = props.service.allocations.filter(canExec);
    if (socket.value && !replicas.some(({ id }) => id === connected.value.id)) replicas.push(connected.value);
    const chosen = replicas.find(({ id }) => id === route.query.replica) ?? replicas[0];
    const disabled =
      (!chosen && "No replica is running") ||
      (!terminal.value && "Loading") ||
      (!command.value.trim() && "Enter a command");
    const options = chosen
      ? replicas.map((one) => [one.id, `${replicaName(one)} on ${one.node_name}`])
      : [["", "No running replica"]];
    return card("", [
      el(
        "div.toolbar",
        select("Replica", options, chosen?.id, (replica) => setQuery({ replica })),
        el("input.search.mono", {
          "aria-label": "Command",
          value: command.value,
          onInput: (event) => (command.value = event.target.value),
          onKeydown: (event) => event.key === "Enter" && !disabled && !socket.value && connect(chosen),
        }),
        socket.value
          ? button("Disconnect", () => disconnect("Disconnected"))
          : button("Connect", () => connect(chosen), { kind: "primary", disabled }),
      ),
      el("iframe.terminal", { src: "/ui/terminal/frame.html", title: "Terminal", onLoad: onFrameLoad }),
      el(
        "footer.pager",
        el("span.muted", "Sessions are audited. Shift+Tab leaves the terminal."),
        el("span.dot", { class: socket.value ? "good" : "muted" }),
        el("span", { role: "status" }, status.value),
      ),
    ]);
  };
});
