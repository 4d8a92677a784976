"""Install and remove a node's unit. An installation that fails puts the previous state back."""

import fcntl
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from orca.cli.arguments.node_options import node_arguments
from orca.cli.systemd.installed_units import installed_units
from orca.cli.systemd.needrestart import exemption_path, exemption_text
from orca.cli.systemd.systemctl import Systemd
from orca.cli.systemd.unit_file import DROP_IN_NAME, SYSTEM_SLICE_DROP_IN
from orca.cli.systemd.unit_plan import UnitPlan
from orca.cli.systemd.unit_status import Installed, UnitStatus, failure_reason, last_run, read_status
from orca.errors import ConflictError, DataDirectoryLockedError, ForbiddenError, NotAvailableError, OrcaError
from orca.host.atomic_files import replace_file

_STOPPED: Final = frozenset({"inactive", "failed"})
_LAST_STARTUP_LINE: Final = "to add a node"


class StartFailedError(OrcaError):
    """The node's unit did not become ready."""

    code = "start_failed"
    exit_code = 6


def install_unit(
    systemd: Systemd, plan: UnitPlan, prepare: Callable[[], None] | None = None, *, is_forced: bool = False
) -> Installed:
    """Write, enable and start the unit, and return once the node is ready.

    A running node is restarted only if its unit changes or there is something to `prepare`, which is called while it is
    stopped. `is_forced` replaces a unit of the same name that runs something else.
    """
    name, path = plan.unit.name, systemd.path(plan.unit.name)
    systemd.check_running()
    systemd.enable_lingering()
    before = systemd.show(name)
    _check_name_is_free(systemd, plan, before, is_forced=is_forced)
    _check_directory_is_free(Path(plan.unit.data_dir), before["MainPID"])
    if not systemd.is_user:
        _write(exemption_path(path.name), exemption_text(path.name).encode())
    old_text = path.read_bytes() if path.exists() else None
    is_changed = old_text != plan.text.encode()
    if not is_changed and prepare is None and before["ActiveState"] == "active":
        systemd.run("enable", path.name)
        return Installed(_ready_status(systemd, plan), "unchanged")
    sockets = _listening_sockets(systemd, before)
    _write(path, plan.text.encode())
    try:
        if not systemd.is_user:
            _write(_slice_drop_in(systemd), SYSTEM_SLICE_DROP_IN.encode())
        systemd.run("daemon-reload")
        if prepare is not None:
            systemd.run("stop", *sockets, path.name)
            prepare()
        log = _start(systemd, name, sockets)
        systemd.run("enable", path.name)
    except BaseException as error:
        outcome = _roll_back(systemd, name, old_text, sockets, was_running=before["ActiveState"] not in _STOPPED)
        if isinstance(error, StartFailedError):
            error.hint = "; ".join(filter(None, (error.hint, outcome)))
        raise
    result = "installed" if old_text is None else "updated" if is_changed else "started"
    replaced = () if plan.previous is None else node_arguments(plan.previous.values)
    return Installed(_ready_status(systemd, plan), result, log, () if replaced == plan.unit.arguments else replaced)


def uninstall_unit(systemd: Systemd, name: str) -> list[str]:
    """Stop the node and remove its unit file. Return the socket units that were stopped with it."""
    sockets = _listening_sockets(systemd, systemd.show(name))
    systemd.run("stop", *sockets, f"{name}.service")
    systemd.run("disable", f"{name}.service")
    _remove(systemd, name)
    return sockets


def _ready_status(systemd: Systemd, plan: UnitPlan) -> UnitStatus:
    status = read_status(systemd, plan.unit.name, Path(plan.unit.data_dir))
    if status.node is None:
        raise StartFailedError(
            f"{status.unit} is installed, but its node does not respond: {status.reason or status.state}",
            hint="see `orca system status`",
        )
    return status


def _check_name_is_free(systemd: Systemd, plan: UnitPlan, shown: dict[str, str], *, is_forced: bool) -> None:
    name, previous = plan.unit.name, plan.previous
    if previous is not None and previous.name != name:
        raise ConflictError(
            f"{previous.name}.service already runs the node in {previous.data_dir}",
            hint=f"omit --unit, or first run `orca system uninstall --unit {previous.name}`",
        )
    if shown["UnitFileState"].startswith("masked"):
        raise ConflictError(f"{name}.service is masked", hint=f"run `{systemd.command_line('systemctl unmask', name)}`")
    if previous is not None or is_forced:
        return
    for other in installed_units(systemd, name):
        raise ConflictError(
            f"{name}.service already runs another node, the one in {other.data_dir}",
            hint="name a second unit with --unit, such as --unit orca-2, or pass that directory with --data-dir",
        )
    if shown["FragmentPath"] or systemd.path(name).exists():
        raise ConflictError(
            f"{shown['FragmentPath'] or systemd.path(name)} exists, and Orca did not write it",
            hint="choose another name with --unit, or replace it with `orca system install --force` and its options",
        )


def _check_directory_is_free(data_dir: Path, unit_pid: str) -> None:
    """Raise DataDirectoryLockedError if a node other than the unit's holds `data_dir`."""
    with suppress(OSError), (data_dir / "lock").open() as lock:  # the node reports an unusable directory itself
        try:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = lock.read(32).strip()
            if holder != unit_pid:
                raise DataDirectoryLockedError(
                    f"another node (process {holder}) is using the data directory {data_dir}",
                    hint=f"stop it with Ctrl-C or `kill {holder}`, then try again; its containers keep running",
                ) from None


def _write(path: Path, content: bytes) -> None:
    """Replace `path` atomically, so that a crash leaves no partial unit."""
    draft_name = f".{path.name}.partial"
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, content, is_synced=True, draft_name=draft_name, prepare=lambda draft: draft.chmod(0o644))
    except OSError as error:
        raise ForbiddenError(f"cannot write {path}: {error.strerror}") from error


def _remove(systemd: Systemd, name: str) -> None:
    with suppress(NotAvailableError):  # it fails for a unit that is not loaded
        systemd.run("reset-failed", f"{name}.service")
    try:
        systemd.path(name).unlink(missing_ok=True)
        if not systemd.is_user:
            exemption_path(f"{name}.service").unlink(missing_ok=True)
        if not (systemd.is_user or installed_units(systemd)):
            _slice_drop_in(systemd).unlink(missing_ok=True)
    except OSError as error:
        raise ForbiddenError(f"cannot remove {systemd.path(name)}: {error.strerror}") from error
    systemd.run("daemon-reload")


def _slice_drop_in(systemd: Systemd) -> Path:
    return systemd.directory / "system.slice.d" / DROP_IN_NAME


def _listening_sockets(systemd: Systemd, shown: dict[str, str]) -> list[str]:
    """Return the socket units whose next client would start the stopped node again."""
    sockets = [unit for unit in shown.get("TriggeredBy", "").split() if unit.endswith(".socket")]
    return [unit for unit in sockets if systemd.run("show", "--value", "-p", "ActiveState", unit).strip() == "active"]


def _start(systemd: Systemd, name: str, sockets: list[str]) -> tuple[str, ...]:
    """Start or restart the unit and return its startup log. Raises StartFailedError."""
    since_s = time.time()
    try:
        if sockets:
            systemd.run("start", *sockets)
        systemd.run("restart", f"{name}.service")
    except NotAvailableError as error:
        shown = systemd.show(name)
        reason, hint = failure_reason(systemd.log(name, since_s, ("error: ", "Traceback")), shown)
        raise StartFailedError(f"{name}.service failed to start: {reason or error.message}", hint=hint) from error
    return tuple(last_run(systemd.log(name, since_s, (_LAST_STARTUP_LINE,))))


def _roll_back(systemd: Systemd, name: str, old_text: bytes | None, sockets: list[str], *, was_running: bool) -> str:
    """Undo a failed installation and describe the resulting state."""
    try:
        with suppress(NotAvailableError):  # it fails if systemd could not load the unit
            systemd.run("stop", f"{name}.service")
        if old_text is None:
            _remove(systemd, name)
        else:
            _write(systemd.path(name), old_text)
            systemd.run("daemon-reload")
        if was_running:
            systemd.run("start", *sockets, f"{name}.service")
    except OrcaError as error:
        return f"the previous state could not be restored: {error.message}"
    if old_text is None:
        return "the unit was not installed"
    return f"the previous unit was restored and is {'running' if was_running else 'stopped'}"
