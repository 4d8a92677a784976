"""Talk to the system's or the user's systemd manager, through `systemctl`, `journalctl` and `loginctl`."""

import os
import pwd
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from orca.errors import ForbiddenError, NotAvailableError

_CALL_S: Final = 3900
"""A stop may take `proxy.stop_timeout_s`, which is at most an hour. systemd ends its jobs sooner by itself."""
_JOURNAL_LAG_S: Final = 2.0
_MANAGER_START_S: Final = 10.0
_POLL_S: Final = 0.1
_PROPERTIES: Final = (
    "ActiveState,SubState,UnitFileState,FragmentPath,MainPID,NRestarts,StatusText,ExecMainStatus,TriggeredBy,Result"
)


class Systemd:
    """The system's manager for root, unless `is_user` is set, and otherwise the user's own."""

    def __init__(self, environ: Mapping[str, str], *, is_user: bool = False) -> None:
        self.environ = environ
        self.is_user = is_user or os.geteuid() != 0
        self.scope = ("--user",) if self.is_user else ()
        config = Path(environ.get("XDG_CONFIG_HOME") or Path(environ.get("HOME") or Path.home(), ".config"))
        self.directory = config / "systemd/user" if self.is_user else Path("/etc/systemd/system")

    def path(self, name: str) -> Path:
        """Return the path of the unit file for `name`."""
        return self.directory / f"{name}.service"

    def command_line(self, program: str, *arguments: str) -> str:
        """Return a command for this manager, for the user to run."""
        return " ".join((program, *self.scope, *arguments))

    def check_running(self) -> None:
        """Raise NotAvailableError unless this host was booted with systemd, by the test in sd_booted(3)."""
        if not Path("/run/systemd/system").is_dir():
            raise NotAvailableError(
                "systemd is not running on this host",
                hint="run `orca up` from your init system; `orca system install --print` shows the settings it needs",
            )

    def run(self, *arguments: str) -> str:
        """Run `systemctl` and return its output. Raises NotAvailableError."""
        done = self._call("systemctl", *self.scope, "--no-ask-password", *arguments)
        if done.returncode:
            raise NotAvailableError(f"`{self.command_line('systemctl', *arguments)}` failed: {done.stderr.strip()}")
        return done.stdout

    def show(self, name: str) -> dict[str, str]:
        """Return the properties of a unit, which need not exist. Raises NotAvailableError."""
        lines = self.run("show", f"--property={_PROPERTIES}", f"{name}.service").splitlines()
        return {key: value for key, _, value in (line.partition("=") for line in lines)}

    def log(self, name: str, since_s: float, until: tuple[str, ...] = ()) -> list[str]:
        """Return a unit's last journal lines since a Unix time, waiting briefly for one that contains any of `until`.

        The list is empty if the user may not read the journal.
        """
        unit = f"--{'user-' * self.is_user}unit={name}.service"
        ends_at = time.monotonic() + _JOURNAL_LAG_S
        while True:
            text = self._call("journalctl", unit, f"--since=@{since_s:.6f}", "-n", "100", "-q", "-o", "cat").stdout
            if not until or any(part in text for part in until) or time.monotonic() > ends_at:
                return text.splitlines()
            time.sleep(_POLL_S)

    def runs_at_boot(self) -> bool:
        """Return whether this manager runs without a login."""
        return not self.is_user or Path("/var/lib/systemd/linger", _user_name()).exists()

    def enable_lingering(self) -> None:
        """Make a user's manager run from boot and after logout. Raises ForbiddenError."""
        if self.runs_at_boot():
            return
        done = self._call("loginctl", "--no-ask-password", "enable-linger", _user_name())
        if done.returncode:
            raise ForbiddenError(
                f"cannot enable lingering, without which the node would stop at logout: {done.stderr.strip()}",
                hint=f"run `sudo loginctl enable-linger {_user_name()}`, then try again",
            )
        ends_at = time.monotonic() + _MANAGER_START_S
        while self._call("systemctl", "--user", "show-environment").returncode and time.monotonic() < ends_at:
            time.sleep(_POLL_S)

    def _call(self, *command: str) -> subprocess.CompletedProcess[str]:
        environ = {"XDG_RUNTIME_DIR": f"/run/user/{os.geteuid()}", **self.environ}  # `su` and `sudo` do not set it
        try:
            return subprocess.run(  # noqa: S603 - systemd's programs, with a validated unit name
                command, input="", capture_output=True, errors="replace", env=environ, timeout=_CALL_S, check=False
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            raise NotAvailableError(f"cannot run {command[0]}: {error}") from error


def _user_name() -> str:
    try:
        return pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        return str(os.geteuid())
