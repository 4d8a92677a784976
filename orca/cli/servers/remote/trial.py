"""Move the running node to another release, on trial until it is healthy.

The daemon is reloaded, which keeps its listeners and lets open connections finish. Every release reloads by executing
its own interpreter again, so a `.pth` file in that environment redirects this one process to the new release.

During the trial the unit still names the previous release, and systemd holds copies of the listeners. After a crash or
a power cut it therefore starts the previous release without any help, and clients wait instead of being refused. The
node does not announce its newer state schema before the trial ends, so the previous release can read what it stored.
"""

import os
import re
import signal
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from orca.cli.servers.remote.daemon import TRIAL_FILE, UNIT_FILE, Daemon, call_api, can_start, running_daemon
from orca.cli.servers.remote.programs import RUN_DIR, StepError, last_lines, run, systemctl, unit_property, write_file
from orca.cli.servers.remote.releases import link_programs, load, python_of, site_packages

_POLL_S: Final = 0.25
_HEALTHY_S: Final = 3.0
_STATE_AGE_MS_MAX: Final = 5000
_RECOVERY_S: Final = 120.0
_PRINT_SCHEMA: Final = "from consensus.state.commands.base import SCHEMA; print(SCHEMA)"
_MARKER: Final = "# Written by `orca system install`."
_PROGRAM: Final = re.compile(r"^(\s*ExecStart\s*=\s*[-:+!]*)(?:\S*python[\d.]* -m orca|\S*orca)(?=\s)", re.MULTILINE)
_HANDOVER_FILE: Final = RUN_DIR / "handover.py"
_HOOK: Final = "import os; os.getpid() == {pid} and os.path.exists({path!r}) and exec(open({path!r}).read(), {{}})\n"
_HANDOVER: Final = """\
import contextlib, os, socket
os.unlink({path!r})
with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
    systemd.connect(os.environ.get("NOTIFY_SOCKET", "/run/systemd/notify"))
    for listener in range(3, 3 + int(os.environ["LISTEN_FDS"])):
        socket.send_fds(systemd, [b"FDSTORE=1"], [listener])
os.environ.pop("PYTHONPATH", None)
os.environ["ORCA_TRIAL_FILE"] = {trial!r}
os.execv({command[0]!r}, {command!r})
"""
_DROP_IN: Final = """\
[Service]
NotifyAccess=main
FileDescriptorStoreMax=4096
Restart=always
RestartSec=500ms
RestartPreventExitStatus=
TimeoutStopSec=20
"""


def stage(release: str) -> None:
    """Check that the running node can move to an installed release. Raises StepError."""
    daemon = running_daemon()
    load(release)
    offered = int(run("load the new release", python_of(release), "-Ic", _PRINT_SCHEMA))
    if can_start(daemon.unit()):
        variables = os.fsdecode(Path(f"/proc/{daemon.pid}/environ").read_bytes()).split("\0")
        search_path = dict(one.split("=", 1) for one in variables if one.startswith("PYTHONPATH="))
        present = int(run("load the running release", daemon.python, "-c", _PRINT_SCHEMA, env=search_path))
    else:
        present = offered  # it cannot be asked, and the client has already compared the versions
    if offered < present:
        raise StepError(
            f"cannot downgrade from state schema {present} to {offered}", "install a later Orca on this machine"
        )
    _unit_files(daemon.unit(), release)


def switch(release: str, timeout_s: float, drop_in_name: str, unit_drop_in: str, slice_drop_in: str) -> None:
    """Move the node to a staged release. Raises StepError after putting the previous one back.

    `unit_drop_in` has the settings that the release needs in a unit that Orca did not write.
    """
    daemon, before = running_daemon(), call_api("/v1/node")
    unit, since = daemon.unit(), f"--since=@{time.time():.6f}"
    if not can_start(unit):
        restart_into(release, unit, drop_in_name, unit_drop_in, slice_drop_in)
        _wait_until_healthy(before, timeout_s)
        return

    files = _unit_files(unit, release)
    drop_ins = _drop_ins(unit, files, drop_in_name, unit_drop_in, slice_drop_in)
    with _trial(daemon, unit, release):
        os.kill(daemon.pid, signal.SIGUSR2)
        try:
            _wait_until_healthy(before, timeout_s, daemon.pid)
            if running_daemon().python != python_of(release):
                raise StepError("the node reloaded its previous release")
            _point_unit_at(release, files, drop_ins)
        except (StepError, OSError) as error:
            outcome = _put_back(daemon, unit, before)
            log = ""
            with suppress(StepError):
                log = last_lines(run("read the log", "journalctl", "-q", "-o", "cat", since, f"_PID={daemon.pid}"))
            raise StepError(
                f"Orca {release} failed to start: {error}; {outcome}",
                f"see `journalctl -u {unit}` on that host" + (log and f", which has: {log}"),
            ) from error


def restart_into(release: str, unit: str, drop_in_name: str, unit_drop_in: str, slice_drop_in: str) -> None:
    """Start `release` in place of one that is stopped or no longer loads. Raises StepError.

    There is no trial, because the previous release cannot hand over, and may be unable to run again.
    """
    load(release)
    replace_release(release, unit, drop_in_name, unit_drop_in, slice_drop_in)
    systemctl("restart", unit)


def replace_release(release: str, unit: str, drop_in_name: str, unit_drop_in: str, slice_drop_in: str) -> None:
    """Make a unit name `release` from its next start on. Raises StepError."""
    files = _unit_files(unit, release)
    _point_unit_at(release, files, _drop_ins(unit, files, drop_in_name, unit_drop_in, slice_drop_in))
    systemctl("daemon-reload")
    with suppress(StepError):  # only a unit that has failed too often needs this
        systemctl("reset-failed", unit)


def _drop_ins(unit: str, files: dict[Path, str], name: str, unit_drop_in: str, slice_drop_in: str) -> dict[Path, str]:
    """Return the text of the drop-ins for a unit that has `files`."""
    units = UNIT_FILE.parent
    drop_ins = {units / "system.slice.d" / name: slice_drop_in}
    if not any(_MARKER in text for text in files.values()):
        drop_ins[units / f"{unit}.d" / name] = without_settings_of(files.values(), unit_drop_in)
    return drop_ins


def _point_unit_at(release: str, files: dict[Path, str], drop_ins: dict[Path, str]) -> None:
    link_programs(release)
    for path, text in drop_ins.items():
        write_file(path, text)
    for path, text in files.items():
        write_file(path, text, path.stat().st_mode & 0o777)


def _unit_files(unit: str, release: str) -> dict[Path, str]:
    """Return the new text of each file that names the unit's program. The user's own settings stay."""
    python, files = python_of(release), {}
    fragment = Path(unit_property(unit, "FragmentPath"))
    for path in (fragment, *map(Path, unit_property(unit, "DropInPaths").split())):
        text = path.read_text("utf-8")
        if path == fragment and _MARKER in text:
            command = (python.with_name("orca"), "system", "install", "--print", "--unit", unit)
            files[path] = run("use the node's configuration with the new release", *command)
        elif _PROGRAM.search(text):
            files[path] = _PROGRAM.sub(rf"\g<1>{python} -I -m orca", text)
        elif re.search(r"^\s*ExecStart\s*=", text, re.MULTILINE):
            raise StepError(f"ExecStart= in {path} does not run Orca directly", "change that, or upgrade by hand")
    return files


def without_settings_of(unit_texts: Iterable[str], drop_in: str) -> str:
    """Return a drop-in without the lines that would override the unit's own. `After=` only adds to them."""
    taken = {line.partition("=")[0].strip() for text in unit_texts for line in text.splitlines() if "=" in line}
    taken.discard("After")
    return "".join(line for line in drop_in.splitlines(keepends=True) if line.partition("=")[0] not in taken)


@contextmanager
def _trial(daemon: Daemon, unit: str, release: str) -> Iterator[None]:
    """Direct the daemon's next reload to `release`. An unexpected error leaves the node on trial."""
    path, command = str(_HANDOVER_FILE), [str(python_of(release)), "-P", "-m", "orca", *daemon.arguments]
    files = {
        Path(f"/run/systemd/system/{unit}.d/zz-orca-trial.conf"): _DROP_IN,
        _HANDOVER_FILE: _HANDOVER.format(path=path, trial=str(TRIAL_FILE), command=command),
        site_packages(daemon.python) / "orca-handover.pth": _HOOK.format(pid=daemon.pid, path=path),
    }
    write_file(TRIAL_FILE, release)
    try:
        for file, text in files.items():
            write_file(file, text)
        systemctl("daemon-reload")
        yield
    finally:
        for file in files:
            file.unlink(missing_ok=True)
        systemctl("daemon-reload")  # which also closes systemd's copies of the listeners
    TRIAL_FILE.unlink()


def _put_back(daemon: Daemon, unit: str, before: dict[str, Any]) -> str:
    """Run the release that the unit names again, and describe the outcome."""
    try:
        if _is_running(daemon.pid):
            systemctl("restart", unit)
        TRIAL_FILE.unlink()
        _wait_until_healthy(before, _RECOVERY_S)
    except StepError as error:
        return f"the previous release was put back, but is not healthy either: {error}"
    return "the node runs its previous release again"


def _wait_until_healthy(before: dict[str, Any], timeout_s: float, pid: int | None = None) -> None:
    """Wait until a successor of the node `before` has stayed healthy. Raises StepError, at once if `pid` exits."""
    began_at, healthy_since = time.monotonic(), None
    while pid is None or _is_running(pid):
        try:
            _check_health(before)
        except StepError:
            healthy_since = None
            if time.monotonic() > began_at + timeout_s:
                raise
        else:
            healthy_since = healthy_since or time.monotonic()
            if time.monotonic() > healthy_since + _HEALTHY_S:
                return
        time.sleep(_POLL_S)
    raise StepError("the node exited")


def _check_health(before: dict[str, Any]) -> None:
    node = call_api("/v1/node")
    if node["started_at_ms"] == before["started_at_ms"]:
        raise StepError("the node has not restarted")
    if lost := _runtimes(before) - _runtimes(node):
        raise StepError(f"the node cannot use its runtime {', '.join(sorted(lost))}")
    quorum = call_api("/v1/quorum")
    if not quorum["leader"] or quorum["observation"].get("age_ms", 0) > _STATE_AGE_MS_MAX:
        raise StepError("the node has no contact with a leader")


def _runtimes(node: dict[str, Any]) -> set[str]:
    if node["facts"].get("is_witness"):
        return set()  # one that has been a full node gives up its engine when it restarts
    return {one["kind"] for one in node["facts"].get("runtimes", ()) if one["is_available"]}


def _is_running(pid: int) -> bool:
    return Path(f"/proc/{pid}").exists()
