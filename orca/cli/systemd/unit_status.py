"""Read and print the state of an installed unit and its node."""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from orca.cli.output.console import Console
from orca.cli.output.text_layout import clean
from orca.cli.parser_and_dispatch import run_without_loop
from orca.cli.systemd.systemctl import Systemd
from orca.client import plain_reads
from orca.client.node_discovery import SOCKET_NAME, NodeAddress, default_data_dir
from orca.errors import OrcaError
from orca.model.services.views import NodeView

_RESPONSE_S: Final = 30.0
_REASON_LINES: Final = 3


class UnitStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A unit as systemd sees it. `node` is None, and `reason` says why, unless its node responds."""

    unit: str
    scope: str
    path: str
    data_dir: str
    state: str
    sub_state: str
    starts_at_boot: bool
    pid: int
    restarts: int
    node: NodeView | None
    reason: str


class Installed(NamedTuple):
    """An installation's outcome.

    `result` is installed, updated, started or unchanged. `log` is the node's startup log, and `replaced` its previous
    arguments if they differ.
    """

    status: UnitStatus
    result: str
    log: tuple[str, ...] = ()
    replaced: tuple[str, ...] = ()


def ask_node(data_dir: Path, timeout_s: float = _RESPONSE_S) -> NodeView:
    """Return the description of the node that runs in `data_dir`. Raises OrcaError."""
    reads = plain_reads(NodeAddress(socket_path=str(data_dir / SOCKET_NAME)), timeout_s=timeout_s)
    view: NodeView = run_without_loop(reads.node())
    return view


def read_status(systemd: Systemd, name: str, data_dir: Path) -> UnitStatus:
    """Ask systemd and the node for their state. Raises NotAvailableError."""
    shown, node, reason = systemd.show(name), None, ""
    if shown["ActiveState"] == "active":
        try:
            node = ask_node(data_dir)
        except OrcaError as error:
            reason = error.message
    elif shown["Result"] != "success":
        reason = "; ".join(filter(None, failure_reason(systemd.log(name, 0), shown)))
    return UnitStatus(
        unit=f"{name}.service",
        scope="user" if systemd.is_user else "system",
        path=str(systemd.path(name)),
        data_dir=str(data_dir),
        state=shown["ActiveState"],
        sub_state=shown["SubState"],
        starts_at_boot=shown["UnitFileState"] == "enabled" and systemd.runs_at_boot(),
        pid=int(shown["MainPID"]),
        restarts=int(shown["NRestarts"]),
        node=node,
        reason=reason,
    )


def last_run(log: Sequence[str]) -> Sequence[str]:
    """Return a unit's journal lines from its latest start on."""
    return log[max((index for index, line in enumerate(log) if line.startswith("Starting ")), default=0) :]


def failure_reason(log: Sequence[str], shown: Mapping[str, str]) -> tuple[str, str]:
    """Return why a unit failed and how to fix it, from its journal lines, or else from its properties."""
    log = last_run(log)
    errors = [index for index, line in enumerate(log) if line.startswith("error: ")]
    if errors:
        first, *rest = log[errors[-1] :]
        problems = [line.strip() for line in rest if line.startswith("  ")]
        hint = next((line.removeprefix("hint: ") for line in rest if line.startswith("hint: ")), "")
        return "; ".join((first.removeprefix("error: "), *problems)), hint
    if shown["StatusText"].startswith("Failed: "):
        return shown["StatusText"].removeprefix("Failed: "), ""
    ends = [index for index, line in enumerate(log) if "Main process exited" in line]
    last = log[: ends[-1] + 1 if ends else None][-_REASON_LINES:]
    return "; ".join(last) or f"{shown['Result']}, status {shown['ExecMainStatus']}", ""


def status_lines(status: UnitStatus) -> list[str]:
    """Describe a unit and its node."""
    node = status.node
    rows = {
        "state": f"{status.state} ({status.sub_state})" + (f", process {status.pid}" if status.pid else ""),
        "reason": status.reason,
        "restarts": str(status.restarts or ""),
        "at boot": "starts" if status.starts_at_boot else "does not start",
        "file": status.path,
        "data": status.data_dir,
    }
    if node is not None:
        hosts = [f"[{one.host}]" if ":" in one.host else one.host for one in node.ingress]
        urls = [f"{one.scheme}://{host}:{one.port}" for one, host in zip(node.ingress, hosts, strict=True)]
        rows["node"] = f"{node.facts.name} ({node.facts.id}), version {node.facts.version}"
        rows["api"] = node.api
        rows["ingress"] = "; ".join((", ".join(urls), *(one.note for one in node.ingress if one.note)))
    rows["logs"] = f"journalctl --{'user-' * (status.scope == 'user')}unit {status.unit}"
    return [status.unit, *(f"  {key + ':':<9} {clean(value)}" for key, value in rows.items() if value)]


def print_installed(console: Console, installed: Installed) -> None:
    """Print the node's startup log, as `orca up` would, and then the unit's state."""
    status = installed.status
    for line in installed.log:
        if status.unit not in line:  # systemd's own messages
            console.note(clean(line))
    console.line(f"{status.unit}: {installed.result}")
    for line in status_lines(status)[1:]:
        console.line(line)
    if installed.replaced:
        console.note(f"the previous options were: {shlex.join(installed.replaced)}")
    if installed.result == "unchanged":
        reload = f"systemctl {'--user ' * (status.scope == 'user')}reload {status.unit}"
        console.note(f"the node was not restarted; to apply a new release or configuration, run `{reload}`")
    if Path(status.data_dir) != default_data_dir(console.environ).resolve():
        console.note(f"to send commands to this node: export ORCA_DATA_DIR={shlex.quote(status.data_dir)}")
