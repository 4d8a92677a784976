"""Choose between a volume's backup and its WAL, and write the result to a node.

Both `orca restore` and `orca backup restore --volume` do that here.
"""

from functools import partial
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from node.app_data.backups.repository.catalog import Catalog, Part
from node.app_data.backups.repository.peer_rpc import WriteVolume
from node.app_data.backups.repository.session import RepositorySession
from node.app_data.backups.repository.wal_archive import RecoveryPoint
from node.app_data.backups.repository.wal_recovery import Recovery, recorded_point
from orca.errors import NotFoundError
from orca.model.ids import NodeId
from orca.model.restores.views import SourceKind, VolumeSource


class WantedVolume(NamedTuple):
    """`volume` needs the data of `origin`. If several nodes have some, it is the backup `item` of `node`."""

    volume: str
    origin: str
    item: str = ""
    node: NodeId | None = None

    @property
    def key(self) -> str:
        """The `key` of its source."""
        return self.volume if self.node is None else f"{self.volume}@{self.node}"


def source_of_part(wanted: WantedVolume, part: Part) -> VolumeSource:
    """Return the source that gives `wanted` exactly the data of `part`."""
    return VolumeSource(
        volume=wanted.volume,
        origin=wanted.origin,
        kind=SourceKind.BACKUP,
        at_ms=part.until_ms,
        node=wanted.node,
        part=part.id,
        omissions=part.omissions,
    )


def later_source(
    state: ClusterState, wanted: WantedVolume, part: Part | None, point: RecoveryPoint | None
) -> VolumeSource | None:
    """Return whichever has the later data: a backup's `part`, or a Postgres that is recovered to `point`."""
    if point is None or not point.is_better_than(part, state):
        return None if part is None else source_of_part(wanted, part)
    return VolumeSource(
        volume=wanted.volume,
        origin=wanted.origin,
        kind=SourceKind.WAL,
        at_ms=point.at_ms,
        node=wanted.node,
        part=point.base.id,
        wal=point.bundle.id,
        omissions=point.omissions,
    )


async def write_source(
    session: RepositorySession, catalog: Catalog, source: VolumeSource, target: NodeId, request: WriteVolume
) -> None:
    """Send the data of `source` to the node `target`, which writes it as `request` says. Raises OrcaError."""
    if source.kind is SourceKind.WAL:
        point = recorded_point(catalog, source.wal, source.at_ms)
        await Recovery(session, catalog, point).write(target, request)
        return
    if (snapshot := catalog.snapshots.get(source.part)) is None:
        raise NotFoundError("its backup is no longer in the repository")
    await session.peers.call(target, request, produce=partial(session.restic.read, snapshot))
