"""Make one backup: store the volumes and images, commit them with the state, and apply the retention."""

import secrets
import shutil
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from consensus.state.queries.backups import needed_sources
from consensus.state.records.backup_repository import ItemStatus
from node.app_data.backups.archive_contents import PreparedBackup, write
from node.app_data.backups.coverage import BackupItem, built_images, coverage, groups
from node.app_data.backups.omissions import listed
from node.app_data.backups.repository.catalog import (
    IMAGE,
    STATE_FILE,
    VOLUME,
    Catalog,
    Manifest,
    Origin,
    Part,
    backup_tags,
    part_tags,
)
from node.app_data.backups.repository.peer_rpc import ReadImage, ReadVolume, Result
from node.app_data.backups.repository.progress import Progress
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.retention import expired
from node.app_data.backups.repository.session import REASON_MAX, RepositorySession, reason_of
from node.app_data.backups.repository.wal_shipper import WalShipper
from node.core.clock.node_clock import earliest_time
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import NodeId
from orca.model.images.pins import image_of
from orca.model.units import WallMs


class BackupWriter:
    """Makes one backup. `prepare` collects the state (`Collector.prepare`)."""

    def __init__(
        self,
        session: RepositorySession,
        prepare: Callable[[], Awaitable[PreparedBackup]],
        wal: WalShipper,
        progress: Progress | None = None,
    ) -> None:
        self._progress = progress or Progress()
        self._session, self._prepare, self._wal = session, prepare, wal
        self._failures: dict[tuple[str, str], str] = {}
        self._added_bytes = 0
        self._instants: dict[tuple[NodeId, int], WallMs] = {}

    async def run(self) -> tuple[Manifest, Catalog]:
        """Return the backup, which may be incomplete. Raises OrcaError or OSError if there is none."""
        session = self._session
        before = await session.restic.catalog()
        # The state comes first, so that it never counts a migration as done that the volumes lack.
        prepared, origin = await self._prepare(), self._origin()
        recipient = prepared.state.settings.backup_recipient
        if recipient != session.restic.access.recipient:
            raise ConflictError("a change of the recovery key was interrupted; repeat `orca backup key --new`")
        if prepared.missing:
            self._failures["modules and shipped files", ""] = f"{len(prepared.missing)} are on no reachable node"
        items, _ = coverage(prepared.state, session.record.settings.exclude)
        own = [one for one in before.backups if one.writer == origin.writer or one.id == session.record.status.backup]
        images = built_images(prepared.state)
        self._progress.expect(len(items) + len(images) + 1)  # the state is the last
        parts = await self._volumes(items, own, origin.id)
        for digest, specs in images.items():
            self._progress.begin(f"image {image_of(specs[0])}")
            parts += await self._image(digest, image_of(specs[0]), [one for one in own if one.writer == origin.writer])
        backup = Manifest(
            id=origin.id,
            cluster=origin.cluster,
            since_ms=origin.since_ms,
            at_ms=origin.at_ms,
            recipient=recipient,
            is_complete=not self._failures,
            added_bytes=self._added_bytes,
            parts=tuple(parts),
        )
        self._progress.begin("the cluster's state")
        await self._commit(backup, prepared)
        catalog = await session.restic.catalog()
        if catalog.find(backup.id) != backup:
            raise NotAvailableError(f"the repository does not list all of backup {backup.id} after it was written")
        await self._record(backup, items)
        await self._prune(backup, before, catalog)
        return backup, catalog

    async def store_alone(self, volume: str, node: NodeId) -> Part:
        """Store a volume that is part of no backup. The next one deletes it, unless a restore or WAL needs it."""
        return await self._store(node, ReadVolume(volume=volume), VOLUME, volume)

    def _origin(self) -> Origin:
        session = self._session
        return Origin(
            id=secrets.token_hex(6), cluster=session.cluster, since_ms=session.since_ms, at_ms=session.now_ms()
        )

    async def _volumes(self, items: Sequence[BackupItem], earlier: Sequence[Manifest], backup: str) -> list[Part]:
        parts = {(part.name, part.copy): part for one in reversed(earlier) for part in one.parts if part.kind == VOLUME}
        for group in groups(self._session.state, items):
            parts |= await self._group(group, backup)
        return [parts[key] for key in sorted(parts)]

    async def _group(self, items: Sequence[BackupItem], backup: str) -> dict[tuple[str, str], Part]:
        """Store volumes of one node, which copies them at one instant if it can."""
        parts: dict[tuple[str, str], Part] = {}
        for index, item in enumerate(items):
            self._progress.begin(f"volume {item.volume}")
            request = ReadVolume(
                volume=item.volume, backup=backup, companions=tuple(later.volume for later in items[index + 1 :])
            )
            try:
                record = self._session.state.volumes.get(item.volume)
                if record is None or item.node in record.lost:
                    raise ConflictError("its data is lost")
                if all(one.id != item.node for one in self._session.live_nodes()):
                    raise NotAvailableError("its node is down")
                store = partial(self._store, item.node, request, VOLUME, item.volume)
                part = await self._wal.with_base(self._session, item, store)
                parts[item.volume, item.name] = replace(part, copy=item.name)
            except OrcaError as error:
                self._failures[item.volume, item.name] = reason_of(error)
        snapshots = [part for part in parts.values() if part.method == "snapshot"]
        for part in snapshots:
            if others := [other.name for other in snapshots if other.until_ms != part.until_ms]:
                omission = f"a state of the same instant as {listed(others)}, which had to be copied separately"
                parts[part.name, part.copy] = replace(part, omitted="\n".join((*part.omissions, omission)))
        return parts

    async def _image(self, digest: str, name: str, earlier: Sequence[Manifest]) -> list[Part]:
        if stored := [part for one in earlier for part in one.parts if (part.kind, part.name) == (IMAGE, digest)]:
            return stored[:1]
        reasons = []
        for node in self._session.docker_nodes():
            try:
                return [replace(await self._store(node.id, ReadImage(digest=digest), IMAGE, digest), copy=name)]
            except OrcaError as error:
                reasons.append(f"{node.facts.name}: {error.message}")
        self._failures[f"image {name}", digest] = ", ".join(reasons) or "no node has Docker"
        return []

    async def _store(self, node: NodeId, request: ReadVolume | ReadImage, kind: str, name: str) -> Part:
        origin = self._origin()

        async def produce(send: Send) -> tuple[Result, int, WallMs]:
            size = 0

            async def count(piece: bytes) -> None:
                nonlocal size
                size += len(piece)
                self._progress.count(len(piece))
                await send(piece)

            result = await self._session.peers.call(node, request, send=count)
            return result, size, self._until_ms(node, result)

        (read, size, until_ms), added = await self._session.restic.store(part_tags(origin, name), produce)
        self._added_bytes += added
        return Part(
            id=origin.id,
            kind=kind,
            name=name,
            at_ms=origin.at_ms,
            size_bytes=size,
            files=read.files,
            method=read.method,
            storage=read.storage,
            served_by=read.served_by,
            until_ms=until_ms,
            pause_ms=read.pause_ms,
            omitted="\n".join(" ".join(omission.split())[:REASON_MAX] for omission in read.omissions),
        )

    def _until_ms(self, node: NodeId, read: Result) -> WallMs:
        """Return the end of the data by the later of both clocks. An image has none, so it is now."""
        until_ms = WallMs(max(read.until_ms, self._session.now_ms() - read.age_ms) + 1)
        return self._instants.setdefault((node, read.until_ms), until_ms) if read.until_ms else until_ms

    async def _commit(self, backup: Manifest, prepared: PreparedBackup) -> None:
        staging = self._session.directory / "staging"
        try:
            await trio.to_thread.run_sync(_stage, prepared, staging)
            await self._session.update_status()  # a new runner may have deleted the parts as abandoned
            await self._session.restic.store_directory(backup_tags(backup), staging)
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(lambda: shutil.rmtree(staging, ignore_errors=True))

    async def _record(self, backup: Manifest, items: Sequence[BackupItem]) -> None:
        known = {(one.volume, one.name): ItemStatus(volume=one.volume, copy=one.name) for one in items}
        for part in (one for one in backup.parts if one.kind == VOLUME):
            known[part.name, part.copy] = ItemStatus(
                volume=part.name,
                copy=part.copy,
                at_ms=part.at_ms,
                method=part.method,
                omissions=part.omissions,
            )
        status = self._session.record.status
        await self._session.update_status(
            backup=backup.id,
            needs_runner=False,
            made_at_ms=backup.at_ms,
            recipient=backup.recipient,
            complete_at_ms=backup.at_ms if backup.is_complete else status.complete_at_ms,
            tried_at_ms=backup.at_ms if backup.is_complete else self._session.now_ms(),
            failures=0 if backup.is_complete else status.failures + 1,
            failure="; ".join(f"{name}: {reason}" for (name, _), reason in self._failures.items())[: 4 * REASON_MAX],
            copies=tuple(replace(one, failure=self._failures.get(key, "")) for key, one in known.items()),
        )

    async def _prune(self, backup: Manifest, before: Catalog, catalog: Catalog) -> None:
        record, failure = self._session.record, ""
        try:
            catalog.require_complete()
            # Storage can also leave a file out of a listing without any error.
            if vanished := [earlier.id for earlier in before.backups if catalog.find(earlier.id) is None]:
                raise NotAvailableError(f"the repository stopped listing backup {vanished[0]} during this backup")

            spared = needed_sources(self._session.state, earliest_time(self._session.proposer.clock))
            if snapshots := expired(catalog, backup, record.settings, record.status.verified_backup, spared):
                async with self._wal.paused():
                    await self._session.restic.delete(snapshots)
        except OrcaError as error:
            failure = reason_of(error)
        if failure != record.status.prune_failure:
            await self._session.update_status(prune_failure=failure)


def _stage(prepared: PreparedBackup, directory: Path) -> None:
    """Blobs stay outside the encrypted file, so that restic stores each only once."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(mode=0o700, parents=True)
    with (directory / STATE_FILE).open("wb") as file:
        write(replace(prepared, contents=()), file)
    for digest, path in prepared.contents:
        shutil.copyfile(path, directory / digest.replace(":", "-"))
