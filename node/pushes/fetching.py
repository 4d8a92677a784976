"""Deploys what a git host has: the last commit of a branch is fetched, and goes the way of a push."""

import re
import subprocess
import sys
from base64 import b64encode
from typing import Final

import trio

from node.api.caller import Caller
from node.pushes.desk import PUSH_S, PushDesk
from node.pushes.git import PROGRAM
from orca.errors import DeployFailedError, InvalidRequestError, NotDeliveredError
from orca.model.ids import ProjectName
from orca.model.units import format_duration

FETCH_S: Final = 300.0
WORDS_MAX: Final = 500
_FETCHED: Final = "refs/heads/fetched"
_BRANCH: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_./-]{0,200}")
_ADDRESS: Final = re.compile(r"https?://[!-?A-~]{1,900}")
"""Printable ASCII without `@`."""


def check_source(address: str, branch: str) -> None:
    """Raise InvalidRequestError for what cannot be fetched: by HTTP alone, for others lead to the node's own files."""
    if _ADDRESS.fullmatch(address) is None:
        raise InvalidRequestError(
            f"{address[:200]!r} cannot be fetched; write https://HOST/PATH in ASCII, without a name or a password",
            hint="a password or token belongs into a secret, which --credentials names",
        )
    if _BRANCH.fullmatch(branch) is None or ".." in branch:
        raise InvalidRequestError(f"{branch[:80]!r} is no name of a branch")


class Source:
    """A branch at a git host; `name` is that of the repository here, `credentials` may be empty."""

    def __init__(self, desk: PushDesk, name: str, address: str, branch: str, credentials: str) -> None:
        self._desk = desk
        self._name = name
        self._address = address
        self._branch = branch
        self._credentials = credentials

    async def fetch(self) -> str:
        """The last commit, which is here then. Raises NotDeliveredError with what git says."""
        environ = self._desk.git.environ(self._name, {"GIT_ALLOW_PROTOCOL": "http:https", **self._proof()})
        repository = str(await self._desk.repository(self._name))
        refs = f"+refs/heads/{self._branch}:{_FETCHED}"
        words = ("--git-dir", repository, "fetch", "--quiet", "--depth=1", "--no-tags", "--", self._address, refs)
        done: subprocess.CompletedProcess[bytes] | None = None
        with trio.move_on_after(FETCH_S):
            done = await trio.run_process(self._desk.git.command(*words), env=environ, capture_stderr=True, check=False)
        what = f"{self._branch} of {self._address} cannot be fetched"
        if done is None:
            raise NotDeliveredError(f"{what}: it takes longer than {format_duration(FETCH_S)}")
        if done.returncode:
            said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
            raise NotDeliveredError(f"{what}: {said[:WORDS_MAX]}")
        command = self._desk.git.command("--git-dir", repository, "rev-parse", _FETCHED)
        return (await trio.run_process(command, env=environ, capture_stdout=True)).stdout.decode().strip()

    def _proof(self) -> dict[str, str]:
        """The credentials as git takes them: not in its command line, which everybody on this computer sees."""
        if not self._credentials:
            return {}
        pair = self._credentials if ":" in self._credentials else f"oauth2:{self._credentials}"
        return {
            "GIT_CONFIG_COUNT": "1",
            "GIT_CONFIG_KEY_0": "http.extraHeader",
            "GIT_CONFIG_VALUE_0": f"Authorization: Basic {b64encode(pair.encode()).decode()}",
        }

    async def deploy(self, commit: str, project: ProjectName, caller: Caller, *, prune: bool) -> None:
        """Deploy `commit`, which was fetched, as a push of it. Raises DeployFailedError with the reason."""
        repository = str(await self._desk.repository(self._name))
        done: subprocess.CompletedProcess[bytes] | None = None
        async with self._desk.place(project, caller) as (_, more):
            options = {"GIT_PUSH_OPTION_COUNT": "1", "GIT_PUSH_OPTION_0": "prune"} if prune else {}
            with trio.move_on_after(PUSH_S):
                done = await trio.run_process(
                    [sys.executable, "-P", "-m", PROGRAM],
                    stdin=f"{commit} {commit} refs/heads/main\n".encode(),
                    env=self._desk.git.environ(self._name, {**more, **options, "GIT_DIR": repository}),
                    capture_stdout=True,
                    stderr=subprocess.STDOUT,
                    check=False,
                )
        if done is None:
            raise DeployFailedError(f"it took longer than {format_duration(PUSH_S)}")
        if done.returncode:
            raise DeployFailedError(reason_in(done.stdout.decode(errors="replace")))


def reason_in(said: str) -> str:
    """Why a deploy failed, of all that it said: from the first error on, on one line."""
    lines = [line.strip() for line in said.splitlines() if line.strip() and not line.startswith("hint: ")]
    start = next((number for number, line in enumerate(lines) if line.startswith("error: ")), max(len(lines) - 1, 0))
    return "; ".join(lines[start:]).removeprefix("error: ")[:WORDS_MAX] or "it ended without a word"
