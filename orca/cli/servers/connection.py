"""One SSH connection to a host, as root.

The command line is a constant. Scripts, passwords and tokens travel on standard input, so no process list shows them,
and the user's login shell never parses them.
"""

import base64
import getpass
import os
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, get_type_hints

import msgspec

from orca.bundle.executable import unpack_functions
from orca.cli.servers import remote
from orca.cli.servers.prerequisites import Survey, parse_survey
from orca.cli.servers.remote.programs import last_lines
from orca.client.ssh import SshDestination, ssh_argv
from orca.errors import ForbiddenError, InvalidRequestError, NodeUnreachableError, OrcaError

_END: Final = "orca-script-ended"
_SHELL: Final = (
    f'echo; echo {_END} 0; while read -r verb text; do [ "$verb" = run ] && eval "$(echo "$text" | base64 -d)"; done'
)
_ENVIRONMENT: Final = (
    "umask 022; cd /; unset PYTHONPATH ORCA_DATA_DIR; "
    "export LC_ALL=C.UTF-8 PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
)
_LOADER: Final = f"""
import json, sys, types
print("{_END} 0", flush=True)
for name, source in json.loads(sys.stdin.readline()).items():
    sys.modules[name] = module = types.ModuleType(name)
    exec(compile(source, name, "exec"), vars(module))
module.serve()
"""
_WITH_INPUT: Final = """\
echo {end} 0
out=$(head -c {size} | {{ (
{script}
) 2>&1; code=$?; cat >/dev/null; exit $code; }})
printf "%s\\n{end} %s\\n" "$out" $?
"""
"""What a failed script leaves of its input is discarded, because the shell would read it as further commands."""
_PIECE_BYTES: Final = 2**20
_SSH_OPTIONS: Final = ("ServerAliveInterval=15", "ServerAliveCountMax=4")
"""A small server may be slow to respond while it installs packages."""
_PASSWORD_TRIES: Final = 3
_PASSWORD_NEEDED: Final = re.compile(r"password|interactive authentication")
"""In the responses of the original sudo and of sudo-rs."""
_OTHER_USER: Final = re.compile(r'login as the user "(\w[\w.-]*)"')


class HostStepError(OrcaError):
    """A step of an installation or upgrade failed on a host."""

    code = "host_step_failed"


class Connection:
    """Runs scripts and the functions of `remote` on a host. Methods block, and raise OrcaError."""

    def __init__(self, destination: SshDestination) -> None:
        self.destination = destination
        self.label = str(destination)
        self.survey = Survey()
        self.needs_password = False
        self.ssh_address = ""
        """The host's own address at which the connection arrived."""
        self.show_progress: Callable[[str], None] = lambda _: None
        """Receives the lines that a long call reports before its result."""
        self._password: str | None = None
        self._open()

    def _open(self) -> None:
        self.user = ""
        self._is_in_python = False
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - until `close`
        command = ssh_argv(self.destination, f"sh -c '{_SHELL}'", options=_SSH_OPTIONS, connect_timeout_s=30)
        try:
            self._ssh = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._errors)  # noqa: S603
        except OSError as error:
            self._errors.close()
            raise InvalidRequestError(f"cannot run ssh: {error.strerror}", hint="install an OpenSSH client") from error

    def log_in(self) -> None:
        """Become root, which may ask for a password, and survey the host."""
        self._read_output()
        uid, self.user, self.ssh_address = self.run('id -u; id -un; set -- $SSH_CONNECTION; echo "${3:--}"')[1].split()
        if uid != "0":
            self._become_root()
        self._send_script(_ENVIRONMENT)
        self._take_survey()

    def reconnect(self) -> None:
        """Open a new connection and log in again, with the same password for sudo."""
        self.close()
        self._open()
        self.log_in()

    def install_packages(self, packages: tuple[str, ...]) -> None:
        """Install system packages."""
        code, output = self.run(f"set -- {shlex.join(packages)}\n{_source('install_packages.sh')}")
        if code:
            raise HostStepError(
                f"{self.label}: cannot install {', '.join(packages)}: {last_lines(output)}",
                hint="let any update there finish, fix apt, or install them by hand; then repeat the command",
            )
        self._take_survey()

    def run(self, script: str) -> tuple[int, str]:
        """Return a script's exit code and output. The host buffers that, so a lost connection breaks no pipe."""
        self._leave_python()
        self._send_script(f'out=$( (\n{script}\n) 2>&1 </dev/null); printf "%s\\n{_END} %s\\n" "$out" $?')
        return self._read_output()

    def run_with_input(self, script: str, path: Path, on_sent: Callable[[int], None]) -> tuple[int, str]:
        """Like `run`, with a file as the script's input. `on_sent` receives the size of each piece."""
        self._leave_python()
        with path.open("rb") as file:
            self._send_script(_WITH_INPUT.format(end=_END, size=os.fstat(file.fileno()).st_size, script=script))
            self._read_output()
            while piece := file.read(_PIECE_BYTES):
                self._write(piece)
                on_sent(len(piece))
        return self._read_output()

    def use_python(self, python: str) -> None:
        """Run later calls in another interpreter of the host."""
        self._leave_python()
        self.survey = self.survey._replace(python=python)

    def call[**P, T](self, function: Callable[P, T], *arguments: P.args, **keywords: P.kwargs) -> T:
        """Call a function of `remote` on the host. The arguments arrive as plain JSON values."""
        if not self._is_in_python:
            self._send_script(f"{shlex.join((self.survey.python, '-I', '-c', _LOADER))} || exit; echo {_END} 0")
            self._read_output()
            self._send_json({f"{remote.__name__}.{name}": _source(f"remote/{name}.py") for name in remote.MODULES})
            self._is_in_python = True
        self._send_json((function.__module__, function.__name__, arguments, keywords))
        reply = msgspec.json.decode(self._read_line())
        while "progress" in reply:
            self.show_progress(f"{self.label}: {reply['progress']}")
            reply = msgspec.json.decode(self._read_line())
        if "error" in reply:
            raise HostStepError(f"{self.label}: {reply['error']}", hint=reply["hint"])
        result: T = msgspec.convert(reply["result"], get_type_hints(function)["return"])
        return result

    def close(self) -> None:
        """Disconnect. A step that is in progress on the host runs to its end."""
        self._ssh.terminate()
        self._ssh.wait()
        for stream in (self._ssh.stdin, self._ssh.stdout, self._errors):
            with suppress(OSError):
                if stream is not None:
                    stream.close()

    def _take_survey(self) -> None:
        self.survey = parse_survey(self.run(unpack_functions() + _source("survey.sh"))[1])

    def _become_root(self) -> None:
        code, output = self.run("LC_ALL=C sudo -k -n sh -c true")
        self.needs_password = bool(code) and _PASSWORD_NEEDED.search(output) is not None
        if code and not (self.needs_password and sys.stdin.isatty()):
            raise ForbiddenError(
                f"{self.label}: cannot become root: {last_lines(output)}",
                hint="connect as root or as a user with sudo; to enter a password for sudo, run this in a terminal",
            )
        password = self._ask_password() if self.needs_password else None
        self._send_script(f"exec sudo -k -H -S -p '' sh -c '{_SHELL}'")
        if password is not None:
            self._send(password.encode())
        self._read_output()

    def _ask_password(self) -> str:
        for _ in range(_PASSWORD_TRIES):
            password = self._password or getpass.getpass(f"sudo password for {self.label}: ")
            # printf is built into the shell.
            code, output = self.run(f"printf '%s\\n' {shlex.quote(password)} | sudo -k -S -p '' sh -c true")
            if not code:
                self._password = password
                return password
            if self._password:
                break  # it has worked before, so the host may be shutting down
        raise ForbiddenError(f"{self.label}: cannot become root: {last_lines(output)}")

    def _leave_python(self) -> None:
        if self._is_in_python:
            self._send(b"")
            self._read_output()
            self._is_in_python = False

    def _send_script(self, script: str) -> None:
        self._send(b"run " + base64.b64encode(script.encode()))

    def _send_json(self, value: Any) -> None:
        self._send(msgspec.json.encode(value))

    def _send(self, line: bytes) -> None:
        self._write(line + b"\n")

    def _write(self, content: bytes) -> None:
        assert self._ssh.stdin is not None
        try:
            self._ssh.stdin.write(content)
            self._ssh.stdin.flush()
        except OSError as error:
            raise self._lost() from error

    def _read_output(self) -> tuple[int, str]:
        lines: list[str] = []
        while not (line := self._read_line(lines)).startswith(_END):
            lines.append(line)
        return int(line.split()[1]), "".join(lines)

    def _read_line(self, earlier: Sequence[str] = ()) -> str:
        assert self._ssh.stdout is not None
        line: bytes = self._ssh.stdout.readline()
        if not line.endswith(b"\n"):
            raise self._lost("".join(earlier) + line.decode(errors="replace"))
        return line.decode(errors="replace")

    def _lost(self, output: str = "") -> NodeUnreachableError:
        with suppress(subprocess.TimeoutExpired):
            self._ssh.wait(2)
        reason = last_lines(os.pread(self._errors.fileno(), 65536, 0).decode(errors="replace"))
        if not self.user:
            # A server that turns a user away, as cloud images do with root, says why on standard output.
            reason = "; ".join(filter(None, (reason, last_lines(output)))) or "ssh exited"
            hint = f"check that `ssh {self.destination.url}` works"
            if other := _OTHER_USER.search(output):
                hint = f"name the host as {msgspec.structs.replace(self.destination, user=other[1])}"
            return NodeUnreachableError(f"cannot connect to {self.label}: {reason}", hint=hint)
        return NodeUnreachableError(
            f"lost the connection to {self.label}: {reason or 'ssh exited'}",
            hint="the host finishes its current step; repeat the command to continue",
        )


def _source(name: str) -> str:
    return (Path(__file__).parent / name).read_text("utf-8")
