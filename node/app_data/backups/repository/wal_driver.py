"""Run the rounds of every database on the repository's runner, with the base backups and clean-up that they need."""

import math
import shutil
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import structlog
import trio

from consensus.state.records.backup_repository import ItemStatus, RepositoryRecord
from node.app_data.backups.coverage import coverage
from node.app_data.backups.repository.peer_rpc import ReleaseWal
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.session import RepositorySession, reason_of
from node.app_data.backups.repository.wal_servers import archives_wal, containers_writing
from node.app_data.backups.repository.wal_shipper import SILENCE_S, Track
from node.app_data.backups.repository.writer import BackupWriter
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, OrcaError
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.backup")
ROUND_S: Final = 45.0
"""With one round that fails and its retry, a commit is still in the repository within two minutes."""
RETRY_S: Final = 10.0
TICK_S: Final = 3.0
SEARCH: Final = Backoff(first_s=TICK_S, max_s=900.0)
"""The wait before a volume without a Postgres is looked at again. New containers end it."""
BASE_PAUSE: Final = Backoff(first_s=20.0, max_s=1800.0)
"""The pause after a base backup doubles while they fail, or gaps follow each other."""
SUPERSEDED_MAX: Final = 40
_PRUNE_MS: Final = 2 * 86_400_000


@dataclass
class _Timing:
    """When a track's round and base backup last began or ended, and the pauses after them."""

    containers: object = None
    round_at: float = -math.inf
    search_s: float = RETRY_S
    base_at: float = -math.inf
    base_pause_s: float = BASE_PAUSE.first_s
    base_failure: str = ""


class WalDriver:
    """Runs on every node. `changed` is signalled when the state changes."""

    def __init__(self, runner: RepositoryRunner, changed: Wakeup) -> None:
        self._runner, self._shipper, self._changed = runner, runner.wal, changed
        self._timings: dict[tuple[int, str, str], _Timing] = {}
        self._running: set[object] = set()
        self._vacant_since: float | None = None
        self._chore_at = -math.inf
        self._pruned_at_ms = 0

    async def run(self) -> None:
        """Run until cancelled."""
        await trio.to_thread.run_sync(partial(shutil.rmtree, self._runner.directory / "wal", ignore_errors=True))
        async with trio.open_nursery() as nursery:
            while True:
                seen, record = self._changed.count, self._record()
                with suppress(OrcaError):  # the credentials are being changed
                    self._tick(nursery, record)
                if record is None:
                    await self._changed.wait(seen)
                else:
                    await trio.sleep(TICK_S)

    def lag_s(self) -> float:
        """Return for how long this node has failed to make some database's commits restorable."""
        starts = [track.behind_since for track in self._shipper.tracks.values() if self._is_postgres(track)]
        return max((trio.current_time() - at for at in (*starts, self._vacant_since) if at is not None), default=0.0)

    def problems(self) -> dict[str, str]:
        """Return why the WAL of each database is not being archived, or cannot be restored yet."""
        return dict(self._problems())

    def _problems(self) -> Iterator[tuple[str, str]]:
        for key, track in self._shipper.tracks.items():
            if (reason := track.failure or track.refusal) and self._is_postgres(track):
                yield track.item.volume, reason
            elif track.is_current and not track.base_at_ms:
                failure = self._timings.get(key, _Timing()).base_failure
                yield track.item.volume, f"its base backup failed: {failure}" if failure else "it awaits a base backup"

    def _record(self) -> RepositoryRecord | None:
        state = self._runner.proposer.state
        return state.known_backups.repository if archives_wal(state) else None

    def _status(self, volume: str, name: str) -> ItemStatus | None:
        items = () if (record := self._record()) is None else record.status.copies
        return next((one for one in items if (one.volume, one.copy) == (volume, name) and one.at_ms), None)

    def _is_postgres(self, track: Track) -> bool:
        status = self._status(track.item.volume, track.item.name)
        return track.is_postgres or (status is not None and status.method == "postgres")

    def _tick(self, nursery: trio.Nursery, record: RepositoryRecord | None) -> None:
        runner = self._runner
        is_vacant = record is not None and record.runner != runner.node and not runner.is_alive(record.runner)
        if record is not None and is_vacant and record.status.copies and not runner.substitutes():
            if self._vacant_since is None and any(item.method == "postgres" for item in record.status.copies):
                self._vacant_since = trio.current_time()
            self._start_chore(nursery, self._take_over)
        else:
            self._vacant_since = None
        if record is None or record.runner != runner.node:
            self._drop(nursery, set(), releases=record is None)
            return
        session, items = runner.shared_session(), coverage(runner.proposer.state, record.settings.exclude)[0]
        self._drop(nursery, {(record.since_ms, item.volume, item.name) for item in items}, releases=True)
        stored = {(status.volume, status.copy) for status in record.status.copies if status.at_ms}
        for item in items:
            key = (record.since_ms, item.volume, item.name)
            if key[1:] in stored or key in self._shipper.tracks:  # WAL is of no use before the first backup
                track, timing = self._shipper.track(session, item), self._timings.setdefault(key, _Timing())
                if self._is_round_due(track, timing):
                    self._start(nursery, key, partial(self._round, session, track, timing))
                if self._is_base_due(track) and trio.current_time() >= timing.base_at + timing.base_pause_s:
                    self._start(nursery, (key, "base"), partial(self._make_base, track, timing))
        if self._shipper.superseded >= SUPERSEDED_MAX:
            self._start_chore(nursery, self._forget_superseded)

    def _start(self, nursery: trio.Nursery, name: object, work: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                await work()
            except OrcaError as error:
                _log.info("work on the WAL archive postponed", reason=error.message)
            self._running.remove(name)

        if name not in self._running:
            self._running.add(name)
            nursery.start_soon(run)

    def _start_chore(self, nursery: trio.Nursery, work: Callable[[], Awaitable[None]]) -> None:
        if trio.current_time() >= self._chore_at + RETRY_S:
            self._chore_at = trio.current_time()
            self._start(nursery, "chore", work)

    def _drop(self, nursery: trio.Nursery, wanted: set[tuple[int, str, str]], *, releases: bool) -> None:
        volumes = {volume for _, volume, _ in wanted}
        for key in self._shipper.tracks.keys() - wanted:
            track = self._shipper.tracks.pop(key)
            self._timings.pop(key, None)
            nursery.start_soon(self._close, track, releases and track.item.volume not in volumes)

    async def _close(self, track: Track, releases: bool) -> None:
        async with track.turn:
            await trio.to_thread.run_sync(partial(shutil.rmtree, track.directory, ignore_errors=True))
        if releases and track.is_postgres:
            with trio.move_on_after(SILENCE_S), suppress(OrcaError):  # what stays is still bounded
                await self._runner.peers.call(track.item.node, ReleaseWal(volume=track.item.volume))

    def _is_round_due(self, track: Track, timing: _Timing) -> bool:
        item = track.item
        containers = {one.id for one in containers_writing(self._runner.proposer.state, item.node, item.volume)}
        if containers != timing.containers:
            timing.containers, timing.round_at, timing.search_s = containers, -math.inf, TICK_S
        if track.is_current:
            pause_s = ROUND_S
        elif track.failure and self._is_postgres(track):
            pause_s = RETRY_S
        else:
            pause_s = min(timing.search_s, ROUND_S if track.bundle or self._is_postgres(track) else SEARCH.max_s)
        return trio.current_time() >= timing.round_at + pause_s

    async def _round(self, session: RepositorySession, track: Track, timing: _Timing) -> None:
        timing.round_at, failure = trio.current_time(), track.failure
        await self._shipper.ship(session, track)
        timing.search_s = TICK_S if track.is_current else SEARCH.after_s(timing.search_s)
        if track.failure and not failure and self._is_postgres(track):
            _log.warning("cannot archive WAL; will retry", volume=track.item.volume, reason=track.failure)

    def _is_base_due(self, track: Track) -> bool:
        """A backup that read the volume in another way also calls for one, or the WAL to replay would only grow."""
        status = self._status(track.item.volume, track.item.name)
        return track.is_current and not track.bases and status is not None and track.base_at_ms < (status.at_ms or 0)

    async def _make_base(self, track: Track, timing: _Timing) -> None:
        async with self._runner.session() as session:
            if not self._is_base_due(track) or all(other is not track for other in self._shipper.tracks.values()):
                return
            is_repeat = trio.current_time() < timing.base_at + 2 * timing.base_pause_s + ROUND_S
            timing.base_pause_s = BASE_PAUSE.after_s(timing.base_pause_s) if is_repeat else BASE_PAUSE.first_s
            item, writer = track.item, BackupWriter(session, self._runner.prepare, self._shipper)
            try:
                part = await self._shipper.with_base(session, item, partial(writer.store_alone, item.volume, item.node))
                if part.method != "postgres":
                    raise ConflictError("pg_basebackup cannot read it")
                timing.base_failure = ""
            except OrcaError as error:
                timing.base_failure = reason_of(error)
            timing.base_at = trio.current_time()

    async def _take_over(self) -> None:
        async with self._runner.session():
            pass

    async def _forget_superseded(self) -> None:
        """Each backup prunes the repository. Without backups, restic's index would grow by a file in each round."""
        async with self._runner.session() as session:
            self._shipper.superseded, now_ms = 0, session.now_ms()
            prunes = now_ms > max(self._pruned_at_ms, session.record.status.made_at_ms or 0) + _PRUNE_MS
            if snapshots := (await session.restic.catalog()).superseded((session.cluster, session.since_ms)):
                async with self._shipper.paused():
                    await session.restic.delete(snapshots, prunes=prunes)
            self._pruned_at_ms = now_ms if prunes else self._pruned_at_ms
