"""Take snapshots: in the pool, or else by running the passes and pausing the writers for the last one."""

import secrets
import shutil
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from consensus.state.queries.volumes.groups import is_inside
from node.app_data.backups.postgres_backup import OpenExec
from node.app_data.backups.server_scripts import mysql_tables_locked
from node.app_data.backups.snapshots.archive_copy import ArchiveCopy, ReadArchive
from node.app_data.backups.snapshots.disk_budget import DiskBudget
from node.app_data.backups.snapshots.file_copy import FileCopy
from node.app_data.backups.snapshots.pass_policy import EXPECTED_PAUSE_S_MAX, PAUSE_S_MAX, Step, next_step
from node.app_data.backups.snapshots.pool_copy import PoolCopy, PooledVolumes
from node.app_data.backups.tar_summary import TarSummary
from node.runtime.volume_place import VolumePlace
from orca.errors import ConflictError, RuntimeFailedError
from orca.model.ids import AllocationId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

if TYPE_CHECKING:
    from node.runtime.docker.volume.paths import ContainerMount

type VolumeCopy = FileCopy | ArchiveCopy
_GUARD_S: Final = PAUSE_S_MAX + 5
_BETWEEN_PASSES_S: Final = 0.01


class Containers(NamedTuple):
    """The engine's running containers. `paused` takes a name, the containers and a limit, like `WriterPause.paused`."""

    mounts: Callable[[], Awaitable[list[ContainerMount]]]
    paused: Callable[[str, Sequence[ContainerMount], float], AbstractAsyncContextManager[None]]


@dataclass(frozen=True, kw_only=True)
class Source:
    """A volume to copy. `mysql` runs commands beside a MariaDB or MySQL that uses it."""

    id: str = ""
    place: VolumePlace
    read: ReadArchive
    mysql: OpenExec | None = None


@dataclass(kw_only=True)
class VolumeSnapshot:
    """The copy of one volume, with nothing that was written after `at_ms`, which was `at` on trio's clock."""

    copy: VolumeCopy
    summary: TarSummary
    at: float
    at_ms: WallMs
    pause_ms: int
    obstacle: str
    """Why no instant was found at which the files held still."""
    has_unlocked_tables: bool

    @property
    def problem(self) -> str:
        """Why the files may not be of one instant; empty if they are. It is final once they have been read."""
        return self.obstacle or self.copy.problem

    def open(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream the files as a tar."""
        return self.copy.open()


@dataclass
class Snapshots:
    """Keeps copies in `directory`. `containers` is None without Docker. The node sets `pool` once it has one."""

    clock: Clock
    directory: Path | None = None
    containers: Containers | None = None
    pool: PooledVolumes | None = None
    _turn: trio.Lock = field(default_factory=trio.Lock)

    async def take(self, sources: Sequence[Source], unpausable: Collection[AllocationId]) -> list[VolumeSnapshot]:
        """Copy the volumes at one instant. The caller closes each copy. Raises OrcaError."""
        try:
            if snapshots := await self._take_in_pool(_Attempt(self.containers, sources, unpausable)):
                return snapshots
            async with self._turn:  # one at a time, so that each budget counts the others' copies
                with ExitStack() as on_failure:
                    snapshots = await self._take(_Attempt(self.containers, sources, unpausable), on_failure)
                    on_failure.pop_all()
                    return snapshots
        except OSError as error:
            raise RuntimeFailedError(f"cannot copy the volume: {error}") from error

    async def check_current(self, volume: str) -> None:
        """Raise OrcaError if this node may have only a former owner's data of a volume."""
        if self.pool is not None:
            await self.pool.check_current(volume)

    async def _take_in_pool(self, attempt: _Attempt) -> list[VolumeSnapshot]:
        """Return nothing unless one snapshot has all the volumes. It is repeated if it shows that a lock is needed."""
        snapshots = await self._pool_snapshots(attempt, ())
        needs_lock = [
            source for source, one in zip(attempt.sources, snapshots, strict=False) if one.has_unlocked_tables
        ]
        if not needs_lock:
            return snapshots
        for snapshot in snapshots:
            snapshot.copy.close()
        return await self._pool_snapshots(attempt, needs_lock)

    async def _pool_snapshots(self, attempt: _Attempt, needs_lock: Sequence[Source]) -> list[VolumeSnapshot]:
        sources = attempt.sources
        places = {source.id: source.place.directory for source in sources if source.place.directory is not None}
        if self.pool is None or len(places) < len(sources):
            return []
        with ExitStack() as on_failure:
            async with AsyncExitStack() as locks:
                locked = [
                    source
                    for source in needs_lock
                    if source.mysql is not None and await locks.enter_async_context(mysql_tables_locked(source.mysql))
                ]
                if (taken := await self.pool.take(places, attempt.writers_paused)) is None:
                    return []
                at, at_ms = trio.current_time(), self.clock.wall()
                for volume in places:
                    on_failure.callback(taken.release, volume)
            snapshots = []
            for source in sources:
                copy = PoolCopy(taken, source.id, self.directory)
                on_failure.callback(copy.close)
                await copy.refresh()
                summary = await copy.summarize()
                is_unsafe = source.mysql is not None and summary.has_crash_unsafe_tables and source not in locked
                snapshots.append(
                    VolumeSnapshot(
                        copy=copy,
                        summary=summary,
                        at=at,
                        at_ms=at_ms,
                        pause_ms=round(sum(attempt.pauses_s) * 1000),
                        obstacle="",
                        has_unlocked_tables=is_unsafe,
                    )
                )
            on_failure.pop_all()
            return snapshots

    async def _take(self, attempt: _Attempt, on_failure: ExitStack) -> list[VolumeSnapshot]:
        usage = await trio.to_thread.run_sync(shutil.disk_usage, self.directory or tempfile.gettempdir())
        budget = DiskBudget(usage.free // 2, reserved_bytes=usage.free // 8)
        for source in attempt.sources:
            copy: VolumeCopy
            if (root := source.place.directory) is None:
                copy = ArchiveCopy(source.read, self.directory, budget)
            else:
                copy = FileCopy(root, self.directory, budget, is_mappable=bool(await attempt.writers([source])))
            on_failure.callback(copy.close)
            attempt.copies.append(copy)
        obstacle = await attempt.run()
        at, at_ms = trio.current_time(), self.clock.wall()
        return [
            VolumeSnapshot(
                copy=copy,
                summary=await copy.summarize(),
                at=at,
                at_ms=at_ms,
                pause_ms=round(sum(attempt.pauses_s) * 1000),
                obstacle=obstacle,
                has_unlocked_tables=copy in attempt.unlocked,
            )
            for copy in attempt.copies
        ]


@dataclass
class _Attempt:
    containers: Containers | None
    sources: Sequence[Source]
    unpausable: Collection[AllocationId]
    copies: list[VolumeCopy] = field(default_factory=list)
    pauses_s: list[float] = field(default_factory=list)
    unlocked: list[VolumeCopy] = field(default_factory=list)

    async def run(self) -> str:
        """Refresh the copies until they are of one instant. Return why that failed, if it did."""
        passes_s, failure = list[float](), ""
        while True:
            writers = await self.writers(self.sources)
            pausable = self._pausable(writers)
            # Passes that wait for a quiet moment must follow each other closely.
            if pausable or not passes_s or not self._has_room:
                for copy in self.copies:
                    await copy.flush()
            began = trio.current_time()
            if not await self._refresh() and self._has_room:
                return ""
            await trio.sleep(_BETWEEN_PASSES_S)
            passes_s.append(trio.current_time() - began)
            step = next_step(passes_s, self.pauses_s, can_pause=bool(pausable) and self._has_room)
            if step is Step.PAUSE and not (failure := await self._paused_pass()):
                return ""
            if step is Step.GIVE_UP:
                return failure or self._why_not_paused(passes_s[-1], has_pausable=bool(pausable))

    @property
    def _has_room(self) -> bool:
        return not any(copy.problem for copy in self.copies)

    async def writers(self, sources: Sequence[Source]) -> list[ContainerMount]:
        """Return the writable mounts of the volumes, and of directories in them."""
        places = [source.place for source in sources if source.place.mount_sources]
        mounts = await self.containers.mounts() if self.containers is not None and places else []
        names = [name for place in places for name in place.mount_sources]
        return [mount for mount in mounts if mount.is_writable and any(is_inside(mount.source, name) for name in names)]

    @asynccontextmanager
    async def writers_paused(self) -> AsyncGenerator[None]:
        """Pause the writers during the block, as far as that is possible."""
        async with AsyncExitStack() as pause:
            pausable, began = self._pausable(await self.writers(self.sources)), trio.current_time()
            if pausable and self.containers is not None:
                with suppress(ConflictError):
                    name = f"backup-{secrets.token_hex(4)}"
                    await pause.enter_async_context(self.containers.paused(name, pausable, _GUARD_S))
                    pause.callback(lambda: self.pauses_s.append(trio.current_time() - began))
            yield

    def _pausable(self, writers: Sequence[ContainerMount]) -> list[ContainerMount]:
        return [mount for mount in writers if mount.allocation is not None and mount.allocation not in self.unpausable]

    def _why_not_paused(self, pass_s: float, *, has_pausable: bool) -> str:
        if not self._has_room:
            return next(copy.problem for copy in self.copies if copy.problem)
        if not has_pausable:
            return "the files keep changing, and their writer is not a container that Orca may pause"
        return f"the files keep changing, and would need a pause of {pass_s:.0f} s (limit: {EXPECTED_PAUSE_S_MAX:g} s)"

    async def _refresh(self) -> bool:
        return any([await copy.refresh() for copy in self.copies])

    async def _paused_pass(self) -> str:
        """Return why the files did not hold still; empty if they did."""
        assert self.containers is not None, "there are containers to pause"
        failure = f"the last changes were not copied within the pause limit of {PAUSE_S_MAX:g} s"
        async with AsyncExitStack() as locks:
            needs_lock = [
                (source.mysql, copy)
                for source, copy in zip(self.sources, self.copies, strict=True)
                if source.mysql is not None and (await copy.summarize()).has_crash_unsafe_tables
            ]
            for copy in self.copies:
                if isinstance(copy, FileCopy):
                    copy.prefer_clones()
            writers, began, self.unlocked = await self.writers(self.sources), trio.current_time(), []
            for open_exec, copy in needs_lock:
                if not await locks.enter_async_context(mysql_tables_locked(open_exec)):
                    self.unlocked.append(copy)
            try:
                async with self.containers.paused(f"backup-{secrets.token_hex(4)}", self._pausable(writers), _GUARD_S):
                    with trio.move_on_after(PAUSE_S_MAX):
                        await self._refresh()
                        is_still = await self._is_still(self._pausable(writers))
                        failure = "" if is_still else "something that Orca cannot pause keeps writing to the files"
            except ConflictError as error:
                failure = error.message
        self.pauses_s.append(trio.current_time() - began)
        return failure

    async def _is_still(self, paused: Sequence[ContainerMount]) -> bool:
        """A container that still runs may write to mapped pages, which only another comparison shows."""
        if any(mount not in paused for mount in await self.writers(self.sources)):
            return not await self._refresh()
        return all([await copy.is_current() for copy in self.copies])
