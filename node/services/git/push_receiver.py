"""Receive pushes: limit their concurrency, run `git receive-pack` and clean up."""

import os
import signal
import tempfile
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

import trio

from node.api.caller import Caller
from node.services.git.git_runner import Git
from node.services.git.pkt_line import fatal_error_packet, with_unborn_branches
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError
from orca.host import safe_paths
from orca.host.child_processes import helper_process, last_line, run_program
from orca.model.deploys.tickets import TICKET_VARIABLE
from orca.model.ids import PROJECT_NAME, ProjectName
from orca.model.units import format_duration
from orca.model.updates.progress import REHEARSAL_MARK
from orca.timing.clock_rng_ids import IdSource

PUSHES_MAX: Final = 4
PROJECT_PUSHES_MAX: Final = PUSHES_MAX - 1
"""One project cannot keep all others from pushing."""
PUSH_S: Final = 3600.0
"""Timeout from the last byte of a push to the end of its deploy."""
REHEARSED_PUSH_S: Final = 6 * 3600.0
"""The same with a rehearsal and the longest downtime. The update itself does not depend on the push."""
END_S: Final = 5.0
CHUNK_BYTES: Final = 2**16
STDERR_BYTES: Final = 2**12
UNUSED_S: Final = 30 * 86_400.0
"""A repository unused for this long is deleted, since its project may be gone."""


class ServeAs(Protocol):
    """Serves the API on a unix socket as a given caller; see `Api.serve_as`."""

    async def __call__(
        self, caller: Caller, path: str, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Serve until cancelled."""
        ...


class PushReceiver:
    """Receives pushes into this node's repositories."""

    def __init__(
        self,
        path: Path,
        ids: IdSource,
        serve_as: ServeAs,
        begin_deploy: Callable[[], Awaitable[int]],
        *,
        pack_bytes_max: int,
    ) -> None:
        self.begin_deploy = begin_deploy
        self._path = path
        self._ids = ids
        self._serve_as = serve_as
        self.git = Git(path, pack_bytes_max)
        self._busy: list[ProjectName] = []
        self._tidying = trio.Lock()
        self._is_tidy = False
        self.body_bytes_max = 2 * pack_bytes_max + 2**20
        """Higher than git's own limit, so that git reports an oversized pack itself."""

    async def advertise(self, project: ProjectName, *, is_sha256: bool) -> bytes:
        """Return git's ref advertisement. Raises the errors of `receive` early, where git displays them better."""
        self._check(project)
        repository = await self._repository(project, is_sha256=is_sha256)
        command = self.git.command("receive-pack", "--stateless-rpc", "--advertise-refs", str(repository))
        done = await run_program(command, env=self.git.environ(), check=True)
        return with_unborn_branches(done.stdout)

    @asynccontextmanager
    async def receive(
        self, project: ProjectName, caller: Caller, body: AsyncIterator[bytes], *, is_sha256: bool
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Pipe `body` to git and yield its output. Leaving the context aborts the push.

        Raises InvalidRequestError, NotAvailableError, or ConflictError if the project has too many pushes in progress.
        """
        self._check(project)
        with self._reserve(project):
            repository = await self._repository(project, is_sha256=is_sha256)
            ticket = await self.begin_deploy()
            if self._busy.count(project) == 1:  # so these were left by an aborted push
                await trio.to_thread.run_sync(_remove, list(repository.glob("objects/tmp_objdir-*")))
            command = self.git.command("receive-pack", "--stateless-rpc", str(repository))
            async with self.workspace(project, caller, ticket) as (folder, more):
                environ, said = self.git.environ(f"push-{self._ids.fresh()}", more), folder / "said"
                async with _running(command, environ, said) as process:
                    await _feed(process, body)
                    async with aclosing(_output(process, said)) as pieces:
                        yield pieces

    def _check(self, project: ProjectName) -> None:
        if PROJECT_NAME.fullmatch(project) is None:
            raise InvalidRequestError(
                f"invalid project name {project[:80]!r}: must be up to 63 lower-case letters, digits and inner '-'"
            )
        if self._busy.count(project) >= PROJECT_PUSHES_MAX:
            raise ConflictError(
                f"{PROJECT_PUSHES_MAX} pushes to {project} are already in progress on this node",
                hint="wait for one to finish",
            )
        if len(self._busy) >= PUSHES_MAX:
            raise NotAvailableError(f"too many concurrent pushes (maximum {PUSHES_MAX})", hint="retry in a moment")

    async def _repository(self, project: ProjectName, *, is_sha256: bool) -> Path:
        await self._prepare()
        async with self._tidying:
            return await self.git.repository(project, is_sha256=is_sha256)

    async def _prepare(self) -> None:
        """Clean up after earlier pushes, once after startup."""
        async with self._tidying:
            if not self._is_tidy:
                await trio.to_thread.run_sync(_tidy, self._path)
                self._is_tidy = True

    @contextmanager
    def _reserve(self, project: ProjectName) -> Iterator[None]:
        self._busy.append(project)
        try:
            yield
        finally:
            self._busy.remove(project)

    @asynccontextmanager
    async def workspace(
        self, project: ProjectName, caller: Caller, ticket: int
    ) -> AsyncGenerator[tuple[Path, dict[str, str]]]:
        """Yield a temporary directory with an API socket for one deploy, and the hook's environment."""
        await self._prepare()
        folder = Path(tempfile.mkdtemp(prefix="push-", dir=self._path))
        try:
            async with trio.open_nursery() as nursery:
                socket = str(folder / "api.sock")
                await nursery.start(self._serve_as, caller, socket)
                environ = {"ORCA_NODE": f"unix:{socket}", "ORCA_PROJECT": project, "ORCA_FOLDER": str(folder)}
                yield folder, environ | {TICKET_VARIABLE: str(ticket)}
                nursery.cancel_scope.cancel()
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(_remove, (folder,))


def _tidy(path: Path) -> None:
    """Remove the push directories left by a crash, and unused or shallow repositories; see the post-receive hook."""
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    _remove([marker.parent for marker in path.glob("*.git/shallow")])
    unused_since = time.time() - UNUSED_S
    _remove((*path.glob("push-*"), *(one for one in path.glob("*.git") if one.stat().st_mtime < unused_since)))


def _remove(folders: Iterable[Path]) -> None:
    for folder in folders:
        safe_paths.discard(folder)


@asynccontextmanager
async def _running(command: list[str], environ: dict[str, str], said: Path) -> AsyncGenerator[trio.Process]:
    """Run a process with stderr in `said`, and kill its process group on exit."""
    with said.open("wb") as stderr:
        async with helper_process(command, stop=_terminate, env=environ, stderr=stderr, start_new_session=True) as git:
            yield git


async def _terminate(process: trio.Process) -> None:
    if process.returncode is not None:
        return
    for number in (signal.SIGTERM, signal.SIGKILL):  # on SIGTERM git removes unaccepted objects
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        with trio.move_on_after(END_S):
            await process.wait()


async def _feed(process: trio.Process, body: AsyncIterator[bytes]) -> None:
    """Pipe `body` to git. Drain it even if git stops reading: the client reads only after it has sent everything."""
    assert process.stdin is not None, "opened with a pipe"
    is_wanted = True
    async for piece in body:
        if is_wanted:
            try:
                await process.stdin.send_all(piece)
            except trio.BrokenResourceError:
                is_wanted = False
    await process.stdin.aclose()


async def _output(process: trio.Process, said: Path) -> AsyncGenerator[bytes]:
    """Yield git's output, then the reason for a failure that git does not report itself."""
    assert process.stdout is not None, "opened with a pipe"
    began_at = trio.current_time()
    limit_s = PUSH_S
    while True:
        with trio.move_on_at(began_at + limit_s) as scope:
            piece = await process.stdout.receive_some(CHUNK_BYTES)
        if scope.cancelled_caught:
            if limit_s < REHEARSED_PUSH_S and await trio.Path(said.with_name(REHEARSAL_MARK)).exists():
                limit_s = REHEARSED_PUSH_S
                continue
            yield fatal_error_packet(
                f"the push timed out after {format_duration(limit_s)}; check the result with `orca status`"
            )
            return
        if not piece:
            break
        yield bytes(piece)
    if await process.wait():
        stderr = await trio.to_thread.run_sync(said.read_bytes)
        yield fatal_error_packet(last_line(stderr[-STDERR_BYTES:]) or f"git exited with code {process.returncode}")
