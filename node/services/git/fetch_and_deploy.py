"""Fetch the head of a branch from a git host and deploy it like a push."""

import re
import subprocess
import sys
from base64 import b64encode
from contextlib import nullcontext, suppress
from typing import Final

import trio

from node.api.caller import Caller
from node.core.egress import ALLOW_HINT
from node.core.egress_connector import DeniedError, Guard
from node.services.git.git_runner import PROGRAM
from node.services.git.push_receiver import PUSH_S, REHEARSED_PUSH_S, PushReceiver
from node.services.git.socks_proxy import socks_proxy
from orca.child_processes import last_line, run_program
from orca.errors import DeployFailedError, ForbiddenError, InvalidRequestError, NotDeliveredError
from orca.model.ids import ProjectName
from orca.model.units import format_duration

FETCH_S: Final = 300.0
MESSAGE_CHARACTERS_MAX: Final = 500
_FETCHED: Final = "refs/heads/fetched"
_BRANCH: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_./-]{0,200}")
_ADDRESS: Final = re.compile(r"https?://[!-?A-~]{1,900}")
"""Printable ASCII without `@`."""


def check_source(address: str, branch: str) -> None:
    """Raise InvalidRequestError for an invalid source. Only HTTP(S) is allowed: other schemes reach local files."""
    if _ADDRESS.fullmatch(address) is None:
        raise InvalidRequestError(
            f"invalid repository URL {address[:200]!r}: must be https://HOST/PATH in ASCII, without credentials",
            hint="store the password or token in a secret and pass its name with --credentials",
        )
    if _BRANCH.fullmatch(branch) is None or ".." in branch:
        raise InvalidRequestError(f"invalid branch name {branch[:80]!r}")


class RemoteBranch:
    """A branch on a git host. `name` is the local repository's name; `credentials` may be empty."""

    def __init__(self, receiver: PushReceiver, name: str, address: str, branch: str, credentials: str) -> None:
        self._receiver = receiver
        self._name = name
        self._address = address
        self._branch = branch
        self._credentials = credentials
        self.ticket = 0

    async def fetch(self, guard: Guard | None) -> str:
        """Fetch the branch and return its head commit. Raises ForbiddenError, or NotDeliveredError with git's message.

        `guard` checks every connection, including those of redirects and alternates. Submodules are not fetched.
        """
        environ = self._receiver.git.environ(
            self._name, {"GIT_ALLOW_PROTOCOL": "http:https", **self._credentials_env()}
        )
        repository = str(await self._receiver.repository(self._name))
        self.ticket = await self._receiver.begin_deploy()  # first, so that a slow fetch cannot outrank a newer commit
        refs = f"+refs/heads/{self._branch}:{_FETCHED}"
        options = ("--quiet", "--depth=1", "--no-tags", "--no-recurse-submodules")
        command = self._receiver.git.command("--git-dir", repository, "fetch", *options, "--", self._address, refs)
        failures: list[OSError] = []
        done: subprocess.CompletedProcess[bytes] | None = None
        with trio.move_on_after(FETCH_S):
            async with nullcontext("") if guard is None else socks_proxy(guard, failures) as proxy:
                routed = [command[0], "-c", f"http.proxy={proxy}", *command[1:]]
                done = await run_program(routed, env=environ)
        what = f"cannot fetch {self._branch} from {self._address}"
        if done is None:
            raise NotDeliveredError(f"{what}: timed out after {format_duration(FETCH_S)}")
        if done.returncode:
            if denied := next((one for one in failures if isinstance(one, DeniedError)), None):
                raise ForbiddenError(f"{what}: {denied.strerror}; {ALLOW_HINT}")
            said = str(failures[-1]) if failures else last_line(done.stderr)
            raise NotDeliveredError(f"{what}: {said[:MESSAGE_CHARACTERS_MAX]}")
        command = self._receiver.git.command("--git-dir", repository, "rev-parse", _FETCHED)
        return (await run_program(command, env=environ, stderr=None, check=True)).stdout.decode().strip()

    def _credentials_env(self) -> dict[str, str]:
        """Return the credentials as environment variables, because every local user can see command lines."""
        if not self._credentials:
            return {}
        pair = self._credentials if ":" in self._credentials else f"oauth2:{self._credentials}"
        return {
            "GIT_CONFIG_COUNT": "1",
            "GIT_CONFIG_KEY_0": "http.extraHeader",
            "GIT_CONFIG_VALUE_0": f"Authorization: Basic {b64encode(pair.encode()).decode()}",
        }

    async def deploy(self, commit: str, project: ProjectName, caller: Caller, *, prune: bool, rehearse: bool) -> None:
        """Deploy the fetched `commit` as if it were pushed. Raises DeployFailedError with the reason."""
        chosen = [name for name, is_set in (("prune", prune), ("rehearse", rehearse)) if is_set]
        options = {f"GIT_PUSH_OPTION_{number}": name for number, name in enumerate(chosen)}
        options["GIT_PUSH_OPTION_COUNT"] = str(len(chosen))
        limit_s = REHEARSED_PUSH_S if rehearse else PUSH_S

        repository = str(await self._receiver.repository(self._name))
        done: subprocess.CompletedProcess[bytes] | None = None
        async with self._receiver.workspace(project, caller, self.ticket) as (_, more):
            environ = self._receiver.git.environ(self._name, {**more, **options, "GIT_DIR": repository})
            update = f"{commit} {commit} refs/heads/main\n".encode()
            command = [sys.executable, "-P", "-m", PROGRAM]
            with suppress(TimeoutError):
                done = await run_program(command, stdin=update, stderr=subprocess.STDOUT, env=environ, limit_s=limit_s)
        if done is None:
            raise DeployFailedError(f"timed out after {format_duration(limit_s)}")
        if done.returncode:
            raise DeployFailedError(failure_reason(done.stdout.decode(errors="replace")))


def failure_reason(said: str) -> str:
    """Extract the reason from a failed deploy's output: everything from the first error, on one line."""
    lines = [line.strip() for line in said.splitlines() if line.strip() and not line.startswith("hint: ")]
    start = next((number for number, line in enumerate(lines) if line.startswith("error: ")), max(len(lines) - 1, 0))
    return (
        "; ".join(lines[start:]).removeprefix("error: ")[:MESSAGE_CHARACTERS_MAX] or "the deploy exited without output"
    )
