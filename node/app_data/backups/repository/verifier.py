"""Verify a backup: read all of it back, start each service with data on a scratch copy, and check the databases."""

import math
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.records.backup_repository import Verification
from node.app_data.backups.coverage import coverage, matches
from node.app_data.backups.repository.catalog import VOLUME, Catalog, Manifest, Part
from node.app_data.backups.repository.integrity_report import IntegrityReport
from node.app_data.backups.repository.part_inspection import PartInspection
from node.app_data.backups.repository.peer_rpc import Result, RunTrial, discard
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.session import RepositorySession, reason_of
from node.app_data.backups.repository.verification_plan import Trial, trial_node, trials, why_not_started
from node.app_data.backups.repository.wal_archive import WalArchive, lineage
from node.app_data.backups.repository.wal_recovery import Recovery
from node.app_data.backups.tar_summary import Database, TarSummary, describe_database
from orca.errors import NotAvailableError, NotFoundError, OrcaError
from orca.messages.times import format_time
from orca.model.backups.repository import VerifyRequest
from orca.model.ids import NodeId

CLUSTER: Final = "cluster"
"""The subject for what no service's trial covers: the state, images and unused volumes."""
_TORN: Final = ("live", "declared")
_NOTE_MAX: Final = 3000


async def verify(session: RepositorySession, request: VerifyRequest) -> list[Verification]:
    """Return the results, and record those of the latest backup. Raises OrcaError if nothing could be tried."""
    catalog = await session.restic.catalog()
    catalog.require_complete(request.at)
    latest = None if request.at else catalog.find(session.record.status.backup)
    backup = latest or catalog.select(request.at, (session.cluster, session.since_ms))
    planned = list(trials(session.state, backup))
    if request.service:
        names = sorted({one.spec.id for one in planned})
        chosen = [one for one in names if matches(one, [request.service])]
        chosen = chosen or [one for one in names if one.endswith(f"/{request.service}")]
        if not chosen:
            raise NotFoundError(
                f"{request.service[:80]!r} is not a service with data; those are: {', '.join(names) or 'none'}"
            )
        planned = [one for one in planned if one.spec.id in chosen]
    verifier = _Verifier(session, catalog, backup, catalog.time_ms(request.at) if request.at else math.inf)
    results = [await verifier.service(one) for one in planned if request.service or verifier.is_expected(one)]
    if not request.service:
        covered = {part for one in planned for part in one.parts}
        results.append(await verifier.rest([one for one in backup.parts if one not in covered]))
    if not request.at:
        await _record(session, results, is_whole=not request.service)
    return results


async def _record(session: RepositorySession, results: list[Verification], *, is_whole: bool) -> None:
    status = session.record.status
    if not is_whole:
        others = [one for one in status.verifications if all(one.subject != new.subject for new in results)]
        await session.update_status(verifications=(*others, *results))
        return
    verified = status.verified_backup if any(one.failure for one in results) else results[0].backup
    await session.update_status(verifications=tuple(results), verified_at_ms=session.now_ms(), verified_backup=verified)


@dataclass
class _Reading:
    """Reads parts back, and collects what is known about the databases in them."""

    session: RepositorySession
    catalog: Catalog
    report: IntegrityReport = field(default_factory=IntegrityReport)
    summaries: dict[str, TarSummary] = field(default_factory=dict)
    recoveries: dict[str, Recovery] = field(default_factory=dict)

    async def read(self, parts: Sequence[Part], send: Send) -> None:
        for part in parts:
            read = partial(self.session.restic.read, self.catalog.snapshots[part.id])
            if part.kind == VOLUME:
                inspection = PartInspection(self.session.directory / "inspection")
                await inspection.run(read, send, self.report)
                self.summaries[part.name] = inspection.summary
                if part.name in self.recoveries:
                    await self.recoveries[part.name].send_wal(send)
            else:
                await read(send)

    def notes(self, examined: Collection[str], reason: str) -> list[str]:
        """Say what was checked, and give the `reason` for the servers' databases that no trial has `examined`."""
        for volume, summary in self.summaries.items():
            for path, kind in summary.databases.items():
                if kind is not Database.SQLITE and f"{volume}:{path}" not in examined:
                    self.report.skip(describe_database(path, kind), reason)
            if summary.files and not summary.databases:
                self.report.skip(volume, "Orca knows no integrity check for such files")
        return self.report.notes()


class _Verifier:
    """The WAL after the backup is replayed up to `until_ms`, unless that is None."""

    def __init__(self, session: RepositorySession, catalog: Catalog, backup: Manifest, until_ms: float | None) -> None:
        self._archive, self._until_ms = WalArchive(catalog), until_ms
        self._session, self._catalog, self._backup = session, catalog, backup
        self._covered = {one.volume for one in coverage(session.state, session.record.settings.exclude)[0]}

    def is_expected(self, trial: Trial) -> bool:
        """Return whether the backup has, or should have, data of the replica."""
        return bool(trial.parts) or not (self._backup.is_complete or self._covered.isdisjoint(trial.missing))

    def _recoveries(self, trial: Trial) -> dict[str, Recovery]:
        session, found = self._session, {}
        for part in trial.parts if self._until_ms is not None else ():
            point = self._archive.find(
                lineage(session.cluster, session.record), part.name, part.copy, self._until_ms or 0
            )
            if point is not None and point.is_better_than(part, session.state):
                found[part.name] = Recovery(session, self._catalog, point)
        return found

    async def _start(self, trial: Trial, node: NodeId, reading: _Reading) -> Result:
        """After a fork or a gap, the WAL has a base backup of its own. The backup's is then only read."""
        recoveries = self._recoveries(trial)
        parts = [recoveries[part.name].point.base if part.name in recoveries else part for part in trial.parts]
        await reading.read([old for old, new in zip(trial.parts, parts, strict=True) if old.id != new.id], discard)
        reading.recoveries = recoveries
        replays = tuple(recovery.replay for recovery in recoveries.values())
        request = RunTrial(service=trial.spec.id, slot=trial.slot, parts=tuple(parts), replays=replays)
        outcome = await self._session.peers.call(node, request, produce=partial(reading.read, parts))
        notes = [outcome.note, *reading.notes(outcome.examined, "the trial did not reach its server")]
        notes += [f"replayed WAL up to {format_time(replay.at_ms)}" for replay in replays]
        return replace(outcome, note="; ".join(filter(None, notes)))

    async def service(self, trial: Trial) -> Verification:
        spec, node = trial.spec, trial_node(trial, self._session.docker_nodes())
        reason = (
            "it matches --no-start"
            if matches(spec.id, self._session.record.settings.no_start)
            else why_not_started(spec)
        )

        reading = _Reading(self._session, self._catalog)

        async def check() -> Result:
            if missing := [one for one in trial.missing if one in self._covered or not trial.parts]:
                raise NotFoundError(f"the backup has no data of {', '.join(missing)}; see `orca backup ls`")
            if reason:
                await reading.read(trial.parts, discard)
                return Result(note="; ".join((f"not started: {reason}", *reading.notes((), "it was not started"))))
            if node is None:
                raise NotAvailableError("no member has a working Docker engine")
            return await self._start(trial, node.id, reading)

        result = await self._timed(spec.id, trial.parts, check)
        notes = [result.note]
        notes += [
            f"{one.name} is from {format_time(one.at_ms)}" for one in trial.parts if one.at_ms < self._backup.at_ms
        ]
        notes += [f"{one.name} was read while its files could change" for one in trial.parts if one.method in _TORN]
        notes += [f"{one.name} leaves out {omission}" for one in trial.parts for omission in one.omissions]
        if node is not None and not reason:
            result = replace(result, node_name=node.facts.name)
            notes += ["on the node that has the real data, because no other can run it"] * (node.id == trial.home)
        return replace(result, note="; ".join(filter(None, notes))[:_NOTE_MAX])

    async def rest(self, parts: Sequence[Part]) -> Verification:
        async def check() -> Result:
            await self._session.restic.read(self._catalog.snapshots[self._backup.id], discard, path="")
            reading = _Reading(self._session, self._catalog)
            await reading.read(parts, discard)
            if not self._backup.is_complete:
                raise NotFoundError("the backup is incomplete; see `orca backup ls`")
            return Result(
                note="; ".join(("the state, images and unused volumes", *reading.notes((), "no service uses it")))
            )

        return await self._timed(CLUSTER, parts, check)

    async def _timed(self, subject: str, parts: Sequence[Part], check: Callable[[], Awaitable[Result]]) -> Verification:
        began, result, failure = trio.current_time(), Result(), ""
        try:
            result = await check()
        except OrcaError as error:
            failure = reason_of(error)
        return Verification(
            subject=subject,
            at_ms=self._session.now_ms(),
            backup=self._backup.id,
            volumes=tuple(one.name for one in parts if one.kind == VOLUME),
            duration_ms=round((trio.current_time() - began) * 1000),
            is_healthy=result.is_healthy,
            failure=failure,
            note=result.note,
        )
