"""Hold the repository for one backup, verification or restore at a time in the cluster, and record the outcome."""

from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import trio

from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.commands.backups import ClaimRepository
from consensus.state.queries.witnesses import witnesses
from consensus.state.records.backup_repository import RepositoryRecord, Verification
from node.app_data.backups.archive_contents import PreparedBackup
from node.app_data.backups.repository.catalog import Catalog, Manifest
from node.app_data.backups.repository.peer_rpc import BackupPeers
from node.app_data.backups.repository.progress import Progress
from node.app_data.backups.repository.read_only import ReadOnlyRestic, drill_error
from node.app_data.backups.repository.restic import Restic
from node.app_data.backups.repository.session import ACCESS_SECRET, RepositorySession, reason_of
from node.app_data.backups.repository.verifier import CLUSTER, verify
from node.app_data.backups.repository.wal_shipper import WalShipper
from node.app_data.backups.repository.writer import BackupWriter
from node.cluster.secrets import SecretControl
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, NotAvailableError, NotFoundError, OrcaError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.backups.repository import RepositoryAccess, VerifyRequest
from orca.model.events import EventKind, Severity
from orca.model.ids import ClusterId, NodeId
from orca.model.units import format_bytes


@dataclass(frozen=True, kw_only=True)
class RepositoryRunner:
    """Runs on every node, and acts on the one that the state names as the runner."""

    cluster: ClusterId
    node: NodeId
    directory: Path
    proposer: Proposer
    secrets: SecretControl
    peers: BackupPeers
    live_nodes: Callable[[], list[NodeSnapshot]]
    prepare: Callable[[], Awaitable[PreparedBackup]]
    catch_up: Callable[[], Awaitable[None]]
    record_event: Callable[[EventKind, str, Severity], None]
    turn: trio.Lock = field(default_factory=trio.Lock)
    wal: WalShipper = field(default_factory=WalShipper)
    progress: Progress = field(default_factory=Progress)

    @property
    def record(self) -> RepositoryRecord:
        """Raises NotFoundError without a repository."""
        if (record := self.proposer.state.known_backups.repository) is None:
            raise NotFoundError(
                "the cluster has no backup repository", hint="set one: `orca backup repository s3:HOST/BUCKET`"
            )
        return record

    def restic(self, access: RepositoryAccess | None = None) -> Restic:
        """Return the repository of `access`, by default the cluster's. A drill only reads it. Raises OrcaError."""
        state = self.proposer.state
        if access is None:
            url = self.record.settings.url
            if (stored := self.secrets.value(ACCESS_SECRET)) is None:
                raise NotAvailableError("this node cannot read the repository's credentials", hint="use a member")
            access = msgspec.json.decode(stored, type=RepositoryAccess)
            if access.url != url:
                raise ConflictError("a change of the repository was interrupted; repeat `orca backup repository URL`")
        if not state.settings.is_drill:
            return Restic(access, self.directory / "cache")
        if (record := state.known_backups.repository) is None or record.settings.url != access.url:
            raise drill_error()
        return ReadOnlyRestic(access, self.directory / "cache")

    def is_alive(self, node: NodeId) -> bool:
        """Return whether gossip reports the node as alive."""
        return any(one.id == node for one in self.live_nodes())

    def substitutes(self) -> list[NodeId]:
        """Return the nodes that should become the runner instead of this one; none if it may do so itself.

        A worker cannot read the credentials. A witness can, but all the data would pass through its small host.
        """
        members = self.secrets.sealers()
        small = witnesses(self.proposer.state)
        if self.node not in small:
            return sorted(members, key=lambda node: node in small)
        records = (site.record for site in self.live_nodes() if not site.is_witness)
        return [record.id for record in records if record is not None and record.role is NodeRole.MEMBER]

    @asynccontextmanager
    async def session(self) -> AsyncGenerator[RepositorySession]:
        """Wait for this node's other work, and become the runner if the repository opens from here."""
        async with self.turn:
            await self.catch_up()
            record, session = self.record, self.shared_session()
            if record.runner != self.node:
                await session.restic.check_open()
                at_ms = self.proposer.clock.wall()
                await self.proposer.commit(
                    ClaimRepository(at_ms=at_ms, runner=self.node, since_ms=record.since_ms, previous=record.runner)
                )
            yield session

    def shared_session(self) -> RepositorySession:
        """Return a session without the turn, which may only add WAL. Raises OrcaError."""
        return RepositorySession(
            cluster=self.cluster,
            node=self.node,
            since_ms=self.record.since_ms,
            restic=self.restic(),
            peers=self.peers,
            proposer=self.proposer,
            live_nodes=self.live_nodes,
            directory=self.directory,
        )

    async def back_up(self, session: RepositorySession) -> tuple[Manifest, Catalog]:
        """Make a backup and record the outcome. Raises OrcaError if there is none, not even an incomplete one."""
        if session.state.settings.is_drill:
            raise drill_error()
        if session.record.restore is not None and session.record.restore.holds_all:
            raise ConflictError("the cluster is being restored", hint="`orca backup ls` shows the progress")
        try:
            with self.progress.tracking("backup", session.now_ms()):
                backup, catalog = await BackupWriter(session, self.prepare, self.wal, self.progress).run()
        except (OrcaError, OSError) as error:
            reason, failures = reason_of(error), session.record.status.failures + 1
            self.record_event(EventKind.BACKUP_FAILED, f"backup failed: {reason}", Severity.ERROR)
            with suppress(OrcaError):
                await session.update_status(
                    failure=reason, failures=failures, tried_at_ms=session.now_ms(), needs_runner=True
                )
            raise NotAvailableError(f"backup failed: {reason}") from error
        if backup.is_complete:
            message = (
                f"backup created: {backup.id} in {session.restic.access.url}, {format_bytes(backup.added_bytes)} new"
            )
            self.record_event(EventKind.BACKUP_MADE, message, Severity.INFO)
        else:
            message = f"backup {backup.id} is incomplete: {session.record.status.failure}"
            self.record_event(EventKind.BACKUP_FAILED, message, Severity.ERROR)
        return backup, catalog

    async def verify(self, session: RepositorySession, request: VerifyRequest) -> list[Verification]:
        """Verify a backup and record the outcome. Raises OrcaError if nothing could be tried."""
        try:
            with self.progress.tracking("verification", session.now_ms()):
                results = await verify(session, request)
        except OrcaError as error:
            status, now_ms = session.record.status, session.now_ms()
            if request != VerifyRequest() or not status.backup:
                raise
            results = [Verification(subject=CLUSTER, at_ms=now_ms, backup=status.backup, failure=reason_of(error))]
            await session.update_status(verifications=tuple(results), verified_at_ms=now_ms)
        for one in (one for one in results if one.failure):
            message = f"backup {one.backup} failed verification: {one.subject}: {one.failure}"
            self.record_event(EventKind.BACKUP_FAILED, message, Severity.ERROR)
        return results
