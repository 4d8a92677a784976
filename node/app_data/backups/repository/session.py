"""The runner's hold on the repository for one backup, verification or restore."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState
from consensus.state.commands.backups import RecordRepositoryStatus, RecordRestoreProgress
from consensus.state.records.backup_repository import RepositoryRecord, RestoreProgress
from node.app_data.backups.repository.peer_rpc import BackupPeers
from node.app_data.backups.repository.restic import Restic
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, OrcaError
from orca.model.ids import ClusterId, NodeId, SecretId
from orca.model.spec.service import RuntimeKind
from orca.model.units import WallMs

ACCESS_SECRET: Final = SecretId("@backup/repository")
REASON_MAX: Final = 800


@dataclass(frozen=True, kw_only=True)
class RepositorySession:
    """`live_nodes` includes this one. `directory` is for restic's cache and temporary files."""

    cluster: ClusterId
    node: NodeId
    since_ms: WallMs
    restic: Restic
    peers: BackupPeers
    proposer: Proposer
    live_nodes: Callable[[], list[NodeSnapshot]]
    directory: Path

    @property
    def state(self) -> ClusterState:
        """The applied state."""
        return self.proposer.state

    @property
    def record(self) -> RepositoryRecord:
        """The repository's present record. Raises ConflictError if it has been replaced."""
        record = self.state.known_backups.repository
        if record is None or record.since_ms != self.since_ms:
            raise ConflictError("the backup repository was changed meanwhile")
        return record

    def now_ms(self) -> WallMs:
        """Return the wall time."""
        return self.proposer.clock.wall()

    def docker_nodes(self) -> list[NodeSnapshot]:
        """Return the live nodes whose engine works, this one first."""
        found = [
            one
            for one in self.live_nodes()
            if not one.is_witness
            if any(runtime.kind is RuntimeKind.DOCKER and runtime.is_available for runtime in one.facts.runtimes)
        ]
        return sorted(found, key=lambda one: one.id != self.node)

    async def update_status(self, **changes: Any) -> None:
        """Change the status. Raises OrcaError unless a quorum confirms that this node is still the runner."""
        status = replace(self.record.status, **changes)
        await self.proposer.commit(
            RecordRepositoryStatus(at_ms=self.now_ms(), runner=self.node, since_ms=self.since_ms, status=status)
        )

    async def update_restore(self, progress: RestoreProgress | None) -> None:
        """Record what is left of the restore. Raises like `update_status`."""
        await self.proposer.commit(
            RecordRestoreProgress(at_ms=self.now_ms(), runner=self.node, since_ms=self.since_ms, progress=progress)
        )


def reason_of(error: OrcaError | OSError) -> str:
    """Return an error's message, short enough for the state."""
    return (error.message if isinstance(error, OrcaError) else str(error))[:REASON_MAX]
