"""Repository operations of the API. They run on the node that `RepositoryOperations.executor` names."""

import math
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec
import trio
from msgspec.structs import replace

from consensus.state.commands import ChangeSettings
from consensus.state.commands.backups import RecordRestoreProgress, SetBackupRepository
from consensus.state.queries.backups import item_name
from consensus.state.records.backup_repository import RepositorySettings
from consensus.state.schema import explain_unfinished_upgrade
from consensus.state.schema_changes import SchemaChange
from node.app_data.backups.destination_checks import is_off_hosts
from node.app_data.backups.repository.catalog import VOLUME, Catalog, Manifest, Part
from node.app_data.backups.repository.peer_rpc import WriteVolume
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.session import ACCESS_SECRET, RepositorySession
from node.app_data.backups.repository.stored_volumes import WantedVolume, later_source, write_source
from node.app_data.backups.repository.views import backup_view, repository_view, verification_view
from node.app_data.backups.repository.wal_archive import WalArchive, lineage
from node.app_data.backups.restore_target import replaced_node
from node.app_data.backups.volumes import VolumeBackups
from orca.backups.repository_address import parse_repository
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.backups.repository import (
    RepositoryAccess,
    RepositoryKeyRequest,
    RepositoryReply,
    RepositoryRequest,
    StoredBackupsReply,
    VerifyReply,
    VerifyRequest,
    VolumeRestoreRequest,
    WorkReply,
)
from orca.model.backups.views import VolumeRestored
from orca.model.ids import DEFAULT_PROJECT, NodeId, ProjectName


class RepositoryOperations:
    """Methods raise OrcaError. `wal_problems` is `WalDriver.problems`."""

    def __init__(
        self, runner: RepositoryRunner, volumes: VolumeBackups, wal_problems: Callable[[], dict[str, str]] = dict
    ) -> None:
        self._wal_problems = wal_problems
        self._runner, self._proposer, self._volumes = runner, runner.proposer, volumes

    def executor(self, url: str = "") -> NodeId | None:
        """Return the runner if it lives and `url` is not new, else a member. None stands for this node."""
        runner, record = self._runner, self._proposer.state.known_backups.repository
        if record is not None and url in {"", record.settings.url} and runner.is_alive(record.runner):
            return None if record.runner == runner.node else record.runner
        return next(iter(runner.substitutes()), None)

    def show(self) -> RepositoryReply:
        """Return the settings and latest results."""
        return RepositoryReply(repository=repository_view(self._proposer.state))

    def progress(self) -> WorkReply:
        """Return how far this node's backup or verification is."""
        return WorkReply(work=self._runner.progress.view)

    async def configure(self, request: RepositoryRequest, by: Author) -> RepositoryReply:
        """Set the repository, creating it if needed, or change its settings."""
        changes, access = _changes(request), request.access
        known = self._runner.record if access is None else self._proposer.state.known_backups.repository
        command = SetBackupRepository(**self._proposer.stamp(by), runner=self._runner.node)
        if access is not None:
            access = replace(access, url=parse_repository(access.url).url)
            is_new = known is None or known.settings.url != access.url
            if is_new and known is not None and known.restore is not None:
                raise ConflictError("the cluster is being restored", hint="wait, or run `orca backup restore --cancel`")
            if access.options is None and not is_new:
                access = replace(access, options=self._stored_options())
            await self._open(access, may_create=is_new)
            changes |= {"url": access.url, "is_off_hosts": await is_off_hosts(access.url, self._proposer.state)}
            await self._store(access, by)
        settings = replace(RepositorySettings(url="") if known is None else known.settings, **changes)
        await self._proposer.commit(replace(command, settings=settings))
        return self.show()

    def check_supported(self, request: RepositoryRequest) -> None:
        """Raise NotAvailableError for options while a node of the previous release could run restic without them."""
        state = self._proposer.state
        if request.access is not None and request.access.options and state.schema < SchemaChange.RESTIC_OPTIONS:
            raise NotAvailableError(explain_unfinished_upgrade(state, SchemaChange.RESTIC_OPTIONS))

    def _stored_options(self) -> tuple[str, ...] | None:
        """Return the options of the present repository, so that renewing its credentials keeps them."""
        try:
            return self._runner.restic().access.options
        except ConflictError, NotAvailableError:
            return None  # a change of the repository was interrupted, and this one repairs it

    async def _open(self, access: RepositoryAccess, *, may_create: bool) -> None:
        if access.recipient != self._proposer.state.settings.backup_recipient:
            raise ConflictError(
                "that is not this cluster's recovery key", hint="`orca backup key --new` creates a new one"
            )
        restic = self._runner.restic(access)
        try:
            await restic.check_open()
        except NotFoundError as error:
            if not may_create:
                raise NotFoundError(
                    error.message, hint="to start an empty one, run `orca backup repository off` first"
                ) from error
            if access.url.startswith("/") and not await trio.Path(access.url).is_dir():
                name = self._proposer.state.nodes[self._runner.node].name
                raise NotFoundError(f"{name} has no directory {access.url}", hint="mount or create it") from error
            await restic.create()

    async def _store(self, access: RepositoryAccess, by: Author) -> None:
        values = {ACCESS_SECRET: msgspec.json.encode(access)}
        await self._runner.secrets.store(values, request_id=self._proposer.request_id(), by=by)

    async def remove(self, by: Author) -> RepositoryReply:
        """Stop using the repository. Its backups stay."""
        if self._proposer.state.known_backups.repository is not None:
            await self._proposer.commit(SetBackupRepository(**self._proposer.stamp(by), runner=self._runner.node))
            with suppress(NotFoundError):
                await self._runner.secrets.delete((ACCESS_SECRET,), request_id=self._proposer.request_id(), by=by)
        return self.show()

    async def change_key(self, request: RepositoryKeyRequest, by: Author) -> RepositoryReply:
        """Replace the recovery key, once the repository opens with it. The old one still restores older backups."""
        from orca.backups.recovery_key import check_recipient

        check_recipient(request.recipient)
        async with self._runner.session() as session:
            restic = self._runner.restic(
                replace(session.restic.access, password=request.password, recipient=request.recipient)
            )
            if request.password != session.restic.access.password:
                await session.restic.add_password(request.password)
            await restic.check_open()
            await self._store(restic.access, by)
            await self._proposer.commit(ChangeSettings(**self._proposer.stamp(by), backup_recipient=request.recipient))
        return self.show()

    async def backups(self) -> StoredBackupsReply:
        """List what the repository holds."""
        catalog = await self._runner.restic().catalog()
        return StoredBackupsReply(
            backups=tuple(backup_view(one, catalog) for one in catalog.backups),
            periods=tuple(WalArchive(catalog).periods(lineage(self._runner.cluster, self._runner.record))),
            wal_problems=self._wal_problems(),
            unread_snapshots=catalog.unread,
        )

    async def back_up(self) -> RepositoryReply:
        """Make a backup now."""
        async with self._runner.session() as session:
            made = backup_view(*await self._runner.back_up(session))
            return replace(self.show(), made=made)

    async def verify(self, request: VerifyRequest) -> VerifyReply:
        """Verify a backup now."""
        async with self._runner.session() as session:
            return VerifyReply(verifications=tuple(map(verification_view, await self._runner.verify(session, request))))

    async def cancel_restore(self) -> RepositoryReply:
        """Give up what is left of a restore. Services whose volumes are lost stay blocked."""
        record, at_ms = self._runner.record, self._proposer.clock.wall()
        if record.restore is None:
            raise NotFoundError("the cluster is not being restored")
        await self._proposer.commit(RecordRestoreProgress(at_ms=at_ms, runner=record.runner, since_ms=record.since_ms))
        return self.show()

    async def restore_volume(self, request: VolumeRestoreRequest) -> VolumeRestored:
        """Restore one volume."""
        source, (project, name) = "/".join(_split(request.volume)), _split(request.into or request.volume)
        async with self._runner.session() as session:
            if request.at:
                await self._runner.wal.catch_up(session, {source}, math.inf)
            catalog, writers = await session.restic.catalog(), lineage(session.cluster, session.record)
            archive, at_ms = WalArchive(catalog), catalog.time_ms(request.at)
            backup = _select(session, catalog, request.at, source)
            stored = [one for one in backup.parts if one.kind == VOLUME]
            if not (parts := [one for one in stored if one.name == source]):
                names = ", ".join(dict.fromkeys(one.name for one in stored)) or "none"
                raise NotFoundError(f"backup {backup.id} has no volume {source[:120]!r}; it has: {names}")
            volume = f"{project}/{name}"
            storage = parts[0].storage if volume == source else None  # another name may be mistyped
            target = self._volumes.restore_target(project, name, request.on, storage)
            part = self._choose(parts, volume, target, request.copy)

            is_too_late = at_ms is not None and part.until_ms > at_ms
            point = None if at_ms is None else archive.find(writers, source, part.copy, at_ms)
            chosen = later_source(session.state, WantedVolume(volume, source), None if is_too_late else part, point)
            if chosen is None:
                message = f"the repository has no backup without data from after {request.at}"
                raise NotFoundError(message, hint="see `orca backup ls`")
            write = WriteVolume(volume=volume, storage=storage, overwrite=request.overwrite)
            await write_source(session, catalog, chosen, target, write)

        omissions = chosen.omissions
        if at_ms is not None and archive.is_ambiguous(writers, source, chosen.at_ms):
            omissions += ("some changes, possibly, because the database's clock was set back over this time",)
        return VolumeRestored(volume=volume, node=target, made_at_ms=chosen.at_ms, omissions=omissions)

    def _choose(self, parts: list[Part], volume: str, target: NodeId, item: str) -> Part:
        """Never give one replica the data of another, unless asked to."""
        state = self._proposer.state
        if not item and (record := state.volumes.get(volume)) is not None and (record.homes or len(parts) > 1):
            item = item_name(state, record, replaced_node(record, target) or target)
        if len(found := [one for one in parts if item in {"", one.copy}]) != 1:
            items = ", ".join(one.copy for one in parts)
            raise ConflictError(
                f"cannot tell which copy of {parts[0].name} to restore; the backup has: {items}",
                hint="choose one with --copy",
            )
        return found[0]


def _select(session: RepositorySession, catalog: Catalog, at: str, volume: str) -> Manifest:
    """WAL may go back further than the oldest backup. The latest then only tells which copies the volume has."""
    catalog.require_complete(at)
    latest = catalog.find(session.record.status.backup)
    try:
        return (None if at else latest) or catalog.select(at, (session.cluster, session.since_ms), volume)
    except NotFoundError:
        if latest is None or all(bundle.volume != volume for bundle in catalog.bundles.values()):
            raise
        return latest


def _split(volume: str) -> tuple[ProjectName, str]:
    project, _, name = volume.rpartition("/")
    return ProjectName(project or DEFAULT_PROJECT), name


def _changes(request: RepositoryRequest) -> dict[str, Any]:
    changes = {
        name: one for name, one in msgspec.structs.asdict(request).items() if one is not None and name != "access"
    }
    for name in ("every", "verify_every"):
        if (hours := changes.pop(f"{name}_hours", None)) is not None:
            if not (hours == 0 or 1 / 60 <= hours <= 24 * 366):
                raise InvalidRequestError(
                    f"invalid interval of {hours:g} hours: must be a minute to a year, or 0 for none"
                )
            changes[f"{name}_ms"] = round(hours * 3_600_000)
    return changes
