"""Carry out a member's requests and chores in its container, and gather the results. Nothing here waits for a disk."""

import contextlib
import math
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.postgres.group import PostgresGroup
from node.app_data.postgres import statements
from node.app_data.postgres.maintenance import RESERVE_BYTES
from node.app_data.postgres.member import Decision
from node.app_data.postgres.protocol import (
    Action,
    Chore,
    Contact,
    Files,
    Observation,
    PrimaryProbe,
    Request,
    decode_observation,
    encode_request,
)
from node.app_data.postgres.server_client import CHECKPOINT_LIMIT_S, Inspection, ServerClient
from node.app_data.postgres.shell import Shell
from orca.model.postgres import WalPosition

_log = structlog.get_logger("orca.postgres")
INTERVAL_S: Final = 1.5
"""The least time between two commits, and between two inspections of the files."""
_WAIT_S: Final = 1.0
_OVERDUE_S: Final = 5.0
_ATTEMPTS_MAX: Final = 4


class Observer:
    """One session in a container. Its tasks run in `nursery`, and call `wake` when they have a result."""

    def __init__(
        self,
        shell: Shell,
        client: ServerClient,
        nursery: trio.Nursery,
        wake: Callable[[], None],
        own_directory: Callable[[str], Awaitable[None]],
    ) -> None:
        self._shell, self._client, self._nursery = shell, client, nursery
        self._wake, self._own_directory = wake, own_directory
        self._process: object = None
        self._inspector = _Inspector(shell, client, nursery, wake)
        self._files: Files | None = None
        self._files_due_at = -math.inf
        self._files_asked_at: float | None = None
        self._checkpoints = self._receiver_pid = 0
        self._chores = Counter[Chore]()
        self._primary_probe: PrimaryProbe | None = None
        self._verified_wal: tuple[WalPosition, bool] | None = None

    async def exchange(self, request: Request) -> Observation:
        """Carry out a request, and return the state after it. Raises ValueError for an invalid response."""
        seen = await self._ask_supervisor(request)
        is_configured = (seen.running, seen.version, seen.settings) == (Action.START, request.version, request.settings)
        if request.action is Action.START:
            self._verified_wal = None
            self._client.expect_new_server()
        elif request.action is Action.PROMOTE and is_configured:
            await self._client.execute(statements.promotion(request.settings.epoch))
            seen, self._process = await self._ask_supervisor(Request(Action.OBSERVE)), None
        elif request.action is Action.CHECKPOINT:
            self._checkpoints += 1
            self._nursery.start_soon(self._checkpoint)
        process = (seen.running, seen.is_stopping, seen.version, seen.settings)
        if process != self._process:
            self._process = process
            self._inspector.discard_attempts()
        is_running = seen.running is Action.START and not seen.is_stopping
        self._watch_files(seen, may_write=is_running)
        found = await self._inspector.inspect() if is_running else Inspection(Contact.DOWN)
        self._receiver_pid = 0 if found.server is None else found.server.receiver_pid
        asked_at = self._files_asked_at
        return replace(
            seen,
            **found._asdict(),
            idle_rounds=self._inspector.idle_rounds,
            is_checkpointing=self._checkpoints > 0,
            files=self._files,
            is_disk_slow=asked_at is not None and trio.current_time() - asked_at > _OVERDUE_S,
            primary_probe=self._primary_probe,
            verified_wal=self._verified_wal,
        )

    def start_chores(self, group: PostgresGroup, decision: Decision) -> None:
        """Start the chores of a decision, except for those that are still running."""
        for chore in decision.chores:
            if self._chores[chore] < (_ATTEMPTS_MAX if chore is Chore.PROBE_PRIMARY else 1):
                self._chores[chore] += 1
                self._nursery.start_soon(self._do_chore, chore, group, decision, trio.current_time())

    async def _ask_supervisor(self, request: Request) -> Observation:
        if request.action in {Action.PROMOTE, Action.CHECKPOINT}:
            request = replace(request, action=Action.CONFIGURE)
        return decode_observation((await self._shell.run("supervisor", encode_request(request))).output)

    async def _checkpoint(self) -> None:
        while (error := await self._client.execute("checkpoint;", CHECKPOINT_LIMIT_S)) and self._inspector.is_up:
            _log.info("failed to write a checkpoint", error=error)
            await trio.sleep(_OVERDUE_S)
        self._checkpoints -= 1
        self._wake()

    def _watch_files(self, seen: Observation, *, may_write: bool) -> None:
        now = trio.current_time()
        is_due = now >= self._files_due_at or (self._files is not None and self._files.version != seen.version)
        if self._files_asked_at is None and is_due:
            self._files_asked_at = now
            self._nursery.start_soon(self._inspect_files, seen.version, may_write, now)

    async def _inspect_files(self, version: int, may_write: bool, started_at: float) -> None:
        words = (await self._shell.run("inspect_files", str(int(may_write)))).output.split()
        before, self._files = self._files, None
        with contextlib.suppress(ValueError, IndexError):
            self._files = Files(
                version=version,
                free_bytes=int(words[0]) * int(words[1]),
                configuration=words[2][:8],
                is_writable="unwritable" not in words,
                has_reserve="reserved" in words,
                has_unlogged_tables="unlogged" in words,
            )
        # A database with very many files is inspected less often.
        self._files_due_at = started_at + min(max(INTERVAL_S, 10 * (trio.current_time() - started_at)), _OVERDUE_S)
        self._files_asked_at = None
        if self._files is not None and (
            before is None or replace(before, free_bytes=self._files.free_bytes) != self._files
        ):
            self._wake()

    async def _do_chore(self, chore: Chore, group: PostgresGroup, decision: Decision, started_at: float) -> None:
        error = ""
        match chore:
            case Chore.PROBE_PRIMARY:
                await self._probe_primary(decision.upstream, group.epoch, started_at)
            case Chore.RECONNECT if self._receiver_pid > 0:
                await self._shell.run("kill", str(self._receiver_pid))
            case Chore.VERIFY_WAL if (position := decision.required_wal) is not None:
                lsn = f"{position.lsn >> 32:X}/{position.lsn & 0xFFFFFFFF:X}"
                result = await self._shell.run("wal_reaches", str(position.timeline), lsn)
                self._verified_wal = (position, result.code != 1)
            case Chore.REPAIR_ROLE:
                error = await self._client.execute(statements.role_repair(group.id, group.password))
            case Chore.DROP_SLOTS:
                error = await self._client.execute(statements.DROP_SLOTS)
            case Chore.COPY_CONFIGURATION:
                error = await self._copy_configuration(decision.upstream, group.epoch)
            case Chore.RESERVE_SPACE:
                await self._shell.run("reserve", str(RESERVE_BYTES))
            case Chore.RELEASE_SPACE:
                await self._shell.run("release")
            case Chore.OWN_DIRECTORY:
                await self._own_directory((await self._shell.run("foreign_directory")).output)
        if chore in {Chore.REPAIR_ROLE, Chore.DROP_SLOTS, Chore.COPY_CONFIGURATION}:
            _log.info("maintained a database", volume=group.volumes[0], chore=chore.value, error=error)
        if chore in {Chore.COPY_CONFIGURATION, Chore.RESERVE_SPACE, Chore.RELEASE_SPACE}:
            self._files_due_at = -math.inf
        self._chores[chore] -= 1
        self._wake()

    async def _probe_primary(self, upstream: str, epoch: int, started_at: float) -> None:
        attempt = self._chores[Chore.PROBE_PRIMARY] - 1
        contact, _ = await self._client.ask_primary(upstream, epoch, statements.COMMIT, attempt)
        if contact is Contact.REJECTS and self._chores[Chore.PROBE_PRIMARY] > 1:
            return  # another probe got in, and may be waiting for its commit
        if self._primary_probe is None or self._primary_probe.started_at < started_at:
            self._primary_probe = PrimaryProbe(started_at, contact)

    async def _copy_configuration(self, upstream: str, epoch: int) -> str:
        contact, output = await self._client.ask_primary(upstream, epoch, statements.configuration_files())
        if contact is not Contact.RESPONDS:
            return statements.error_of(output) or "the primary does not respond"
        rows = (line.partition("|") for line in output.split("\n"))
        words = [
            word for name, _, content in rows if name in statements.CONFIGURATION_FILES for word in (name, content)
        ]
        return (await self._shell.run("write_configuration", *words)).output


class _Inspector:
    """Queries the server. While a query is overdue, it tries again and measures whether other programs can run."""

    def __init__(self, shell: Shell, client: ServerClient, nursery: trio.Nursery, wake: Callable[[], None]) -> None:
        self._shell, self._client, self._nursery, self._wake = shell, client, nursery, wake
        self._generation = 0
        self._running = 0
        self._attempts = 0
        self._attempted_at = self._committed_at = -math.inf
        self._result: Inspection | None = None
        self._ended = trio.Event()
        self._is_primary = False
        self._is_counting = False
        self._is_overdue = False
        self.is_up = False
        self.idle_rounds = 0

    def discard_attempts(self) -> None:
        """Ignore the queries that have begun, because their results may predate a change."""
        self._generation += 1
        self._attempts, self._result, self._ended = 0, None, trio.Event()

    async def inspect(self) -> Inspection:
        """Return a result that is newer than the last, or a pending one."""
        now = trio.current_time()
        is_due = not self._attempts or now - self._attempted_at > _OVERDUE_S
        if self._result is None and is_due and self._running < _ATTEMPTS_MAX:
            commits = self._is_primary and (self._is_overdue or now - self._committed_at >= INTERVAL_S)
            self._nursery.start_soon(self._attempt, self._generation, self._attempts, commits)
            self._running, self._attempts, self._attempted_at = self._running + 1, self._attempts + 1, now
        with trio.move_on_after(_WAIT_S):
            await self._ended.wait()
        result = self._result
        self._is_overdue = result is None
        if result is None:
            if not self._is_counting:
                self._is_counting = True
                self._nursery.start_soon(self._count_rounds)
            return Inspection(Contact.PENDING)
        self.discard_attempts()
        self.is_up, self.idle_rounds = result.contact is not Contact.DOWN, 0
        self._is_primary = result.server is not None and not result.server.in_recovery
        return result

    async def _attempt(self, generation: int, attempt: int, commits: bool) -> None:
        started_at = trio.current_time()
        try:
            result = await self._client.inspect(commits=commits, attempt=attempt)
        except ValueError as error:
            result = Inspection(Contact.REJECTS, str(error))
        self._running -= 1
        # The clients that wait for a hung server use up its connections, so that later attempts are rejected.
        is_conclusive = result.contact in {Contact.RESPONDS, Contact.DOWN}
        is_last_word = result.contact is Contact.REJECTS and not self._running
        if generation == self._generation and (is_conclusive or is_last_word):
            self._committed_at = started_at if commits else self._committed_at
            self._result = result
            self._ended.set()
            if self._is_overdue:
                self._wake()

    async def _count_rounds(self) -> None:
        while self._is_overdue and self._running:
            await self._shell.run("postgres", "-V")
            self.idle_rounds += self._is_overdue
            await trio.sleep(_WAIT_S)
        self._is_counting = False
