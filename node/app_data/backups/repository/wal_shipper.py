"""Store each server's new WAL in the repository, one round at a time. Rounds do not wait for the runner's turn."""

import math
import secrets
import shutil
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.app_data.backups.coverage import BackupItem, coverage
from node.app_data.backups.repository.catalog import Base, Bundle, Part, bundle_tags
from node.app_data.backups.repository.peer_rpc import ReadWal, Result, discard
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.session import RepositorySession, reason_of
from node.app_data.backups.repository.wal_archive import WalArchive
from node.app_data.backups.repository.wal_positions import Mark
from node.app_data.backups.repository.wal_servers import archives_wal, containers_writing
from orca.errors import ConflictError, NotAvailableError, OrcaError

BUNDLE_BYTES: Final = 64 * 2**20
BUNDLE_FILES: Final = 240
"""A bundle is closed at either size, because restic reads all of it in each round."""
UPLOADS_MAX: Final = 4
SILENCE_S: Final = 40.0
FLUSH_S: Final = 20.0
_UPLOAD_S: Final = 90.0
_SLOW_UPLOAD_BYTES_PER_S: Final = 2**17


@dataclass
class Track:
    """What the runner knows about the WAL of one copy of a volume.

    `bundle` was stored last, and has `files` in `directory` if it may grow. `history` changes at each fork or gap, and
    its latest base backup began at `base_at_ms`. `bases` are not named in a bundle yet.
    """

    item: BackupItem
    directory: Path
    turn: trio.Lock = field(default_factory=trio.Lock)
    is_loaded: bool = False
    bundle: Bundle | None = None
    files: int = 0
    history: int = 0
    base_at_ms: int = 0
    bases: list[Base] = field(default_factory=list)
    is_postgres: bool = False
    is_current: bool = False
    """Whether the last round has stored WAL."""
    behind_since: float | None = None
    """Since when there may be commits that the repository cannot restore."""
    failure: str = ""
    refusal: str = ""


class WalShipper:
    """The tracks of one node. `superseded` counts the snapshots that could be forgotten."""

    def __init__(self) -> None:
        self.tracks: dict[tuple[int, str, str], Track] = {}
        self.superseded = 0
        self._uploads = trio.Semaphore(UPLOADS_MAX)

    def track(self, session: RepositorySession, item: BackupItem) -> Track:
        """Return the track of `copy`, which may have moved to another node."""
        key = (session.since_ms, item.volume, item.name)
        if key not in self.tracks:
            self.tracks[key] = Track(item, session.directory / "wal" / secrets.token_hex(6))
        self.tracks[key].item = item
        return self.tracks[key]

    @asynccontextmanager
    async def paused(self) -> AsyncGenerator[None]:
        """Hold back uploads, for work that needs restic's exclusive lock. The caller has the runner's turn."""
        async with AsyncExitStack() as stack:
            for _ in range(UPLOADS_MAX):
                await stack.enter_async_context(self._uploads)
            yield

    async def flush(self, session: RepositorySession, item: BackupItem) -> Track:
        """Archive up to now if that takes only a moment, and return the track."""
        track = self.track(session, item)
        with trio.move_on_after(FLUSH_S):
            await self.ship(session, track)
        return track

    async def catch_up(self, session: RepositorySession, volumes: Collection[str], at_ms: float) -> None:
        """Archive those of `volumes` whose WAL in the repository ends before `at_ms`, if this node is the runner."""
        if session.record.runner == session.node:
            async with trio.open_nursery() as nursery:
                for item in coverage(session.state, session.record.settings.exclude)[0]:
                    track = self.tracks.get((session.since_ms, item.volume, item.name))
                    if track and item.volume in volumes and (not track.bundle or track.bundle.mark.until_ms < at_ms):
                        nursery.start_soon(self.flush, session, item)

    async def with_base(
        self, session: RepositorySession, item: BackupItem, store: Callable[[], Awaitable[Part]]
    ) -> Part:
        """Store a volume, and add it to the archive if it is a base backup that lies within one history."""
        track = await self.flush(session, item)
        before, history = track.bundle, track.history
        part = await store()
        if part.method == "postgres" and before is not None and track.history == history:
            track.bases.append(Base(**msgspec.structs.asdict(part), start=before.mark.end))
            await self.flush(session, item)
        return part

    async def ship(self, session: RepositorySession, track: Track) -> None:
        """Run one round, and leave its outcome in `track`."""
        async with track.turn:
            state, item = session.state, track.item
            if not archives_wal(state) or not containers_writing(state, item.node, item.volume):
                track.is_current, track.behind_since, track.failure = False, None, ""
                return
            if track.behind_since is None:
                track.behind_since = trio.current_time()
            try:
                track.is_current = await self._round(session, track)
            except (OrcaError, OSError) as error:
                track.is_current, track.failure = False, reason_of(error)
                return
            track.failure = ""
            if track.base_at_ms or not track.is_current:
                track.behind_since = None

    async def _round(self, session: RepositorySession, track: Track) -> bool:
        if track.failure or not track.is_loaded:  # neither a backlog nor the catalog is read in vain
            if (await _read(session, track, None, discard)).mark is None:
                return False
            await (session.restic.check_open() if track.is_loaded else _load(session, track))
        previous, named = track.bundle, len(track.bases)
        incoming = trio.Path(track.directory.with_suffix(".new"))
        try:
            result = await _spool(session, track, incoming)
            if (mark := result.mark) is None:
                return False
            if not result.continues:
                track.history, track.base_at_ms, track.bases, named = track.history + 1, 0, [], 0
            bundle = _extended(session, track, previous if result.continues else None, mark)
            bundle = replace(
                bundle, parts=(*bundle.parts, *(replace(one, end=mark.end) for one in track.bases[:named]))
            )
            start = previous.mark.end if previous is not None and result.continues else mark.tail
            await self._store(session, track, bundle, incoming, start)
        finally:
            with trio.CancelScope(shield=True):
                await incoming.unlink(missing_ok=True)
        track.base_at_ms = max([track.base_at_ms, *(base.at_ms for base in bundle.parts)])
        del track.bases[:named]
        return True

    async def _store(
        self, session: RepositorySession, track: Track, bundle: Bundle, new: trio.Path, start: int
    ) -> None:
        """An upload that seems to fail may have succeeded, so no other content may ever follow under the same ID."""
        files, track.files = 0 if bundle.start == start else track.files, 0
        if not files:
            await trio.to_thread.run_sync(lambda: shutil.rmtree(track.directory, ignore_errors=True))
            await trio.Path(track.directory).mkdir(mode=0o700)
        await new.rename(track.directory / f"{start:016X}")
        limit_s = _UPLOAD_S + (bundle.mark.end - start) / _SLOW_UPLOAD_BYTES_PER_S
        async with self._uploads:
            await session.restic.store_directory(bundle_tags(bundle), track.directory, limit_s)
        track.bundle, track.files = bundle, files + 1
        self.superseded += bool(files)


def _extended(session: RepositorySession, track: Track, previous: Bundle | None, mark: Mark) -> Bundle:
    """Return the bundle that ends with `mark`: `previous`, its child, or the first of a history."""
    if previous is not None and 0 < track.files < BUNDLE_FILES and previous.mark.end - previous.start < BUNDLE_BYTES:
        # A step back of the clock gets a bundle of its own, so that a restore can see it.
        is_in_order = previous.at_ms <= previous.mark.until_ms <= mark.until_ms
        if is_in_order:
            return replace(previous, mark=mark)
    return Bundle(
        id=secrets.token_hex(6),
        cluster=session.cluster,
        since_ms=session.since_ms,
        at_ms=mark.until_ms if previous is None else previous.mark.until_ms,
        volume=track.item.volume,
        copy=track.item.name,
        parent="" if previous is None else previous.id,
        start=mark.tail if previous is None else previous.mark.end,
        mark=mark,
    )


async def _load(session: RepositorySession, track: Track) -> None:
    archive = WalArchive(await session.restic.catalog())
    own = archive.bundles({(session.cluster, session.since_ms): math.inf}, track.item.volume, track.item.name)
    if (bundle := max(own, key=lambda one: one.mark.until_ms, default=None)) is not None:
        track.bundle, track.base_at_ms = bundle, max((base.at_ms for base in archive.bases(bundle)), default=0)
    track.is_loaded = True


async def _spool(session: RepositorySession, track: Track, path: trio.Path) -> Result:
    """The WAL goes through a file, because restic would store a stream that breaks off when the daemon is killed."""
    await path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    room_bytes = (await trio.to_thread.run_sync(shutil.disk_usage, path.parent)).free // 2
    async with await path.open("wb") as file:

        async def write(piece: bytes) -> None:
            nonlocal room_bytes
            if (room_bytes := room_bytes - len(piece)) < 0:
                raise NotAvailableError("the node that writes to the repository has no room for the WAL")
            await file.write(piece)

        return await _read(session, track, None if track.bundle is None else track.bundle.mark, write)


async def _read(session: RepositorySession, track: Track, previous: Mark | None, send: Send) -> Result:
    async def forward(piece: bytes) -> None:
        await send(piece)
        silence.deadline = trio.current_time() + SILENCE_S

    item = track.item
    with trio.move_on_after(SILENCE_S) as silence:
        result = await session.peers.call(item.node, ReadWal(volume=item.volume, previous=previous), send=forward)
    if silence.cancelled_caught:
        raise NotAvailableError(f"its server or node did not respond within {SILENCE_S:g} s")
    track.is_postgres, track.refusal = result.mark is not None or bool(result.note), result.note
    # A server that was archived and no longer can be is a failure, until a backup has covered it in another way.
    if (
        result.note
        and track.bundle is not None
        and track.bundle.mark.until_ms > (session.record.status.made_at_ms or 0)
    ):
        raise ConflictError(result.note)
    return result
