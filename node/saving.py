"""Makes what saves the cluster, and volumes with it: those of this node, and of others."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager

from consensus.driver import ReplicaDriver
from node.api.caller import Caller
from node.api.far import Connector, FarNodes
from node.backup.collecting import Collector
from node.backup.desk import BackupDesk
from node.backup.keeper import BackupKeeper
from node.backup.marked import MarkedVolume
from node.backup.volumes import VolumeData, VolumeDesk
from node.control import Control
from node.group.contents import ContentSharing
from node.making import Ground, Record
from node.store.blobs import BlobStore
from node.store.identity import Identity
from node.trust.data_keys import DataKeys
from orca.client.volumes import PATIENCE_S
from orca.model.allocation import AllocationStatus
from orca.model.ids import AllocationId
from orca.model.spec import RuntimeKind
from orca.model.trust import ApiRole


class VolumeReader:
    """Reads volumes wherever they are."""

    def __init__(self, identity: Identity, control: Control, connect: Connector) -> None:
        self._node = identity.node
        self._control = control
        self._far = FarNodes(control, connect)
        self._caller = Caller(actor="backups", origin="local", role=ApiRole.DEPLOYER)

    @asynccontextmanager
    async def open(self, volume: MarkedVolume) -> AsyncGenerator[AsyncIterator[bytes], None]:
        """A sealed backup of it, piece by piece."""
        if volume.node == self._node:
            content = await self._control.volumes.save(volume.project, volume.name, is_live=True, before=volume.before)
            async with content as pieces:
                yield pieces
            return
        async with (
            self._far.client(volume.node, self._caller, answer_s=PATIENCE_S) as client,
            client.about_volumes.save(
                volume.project, volume.name, on=volume.node, is_live=True, before=volume.before
            ) as pieces,
        ):
            yield pieces


def make_backups(  # noqa: PLR0913 - it joins them
    ground: Ground,
    replica: ReplicaDriver,
    data_keys: DataKeys,
    control: Control,
    volumes: Mapping[RuntimeKind, VolumeData],
    *,
    binds: VolumeData | None = None,
    blobs: BlobStore,
    sharing: ContentSharing,
    statuses: Callable[[], Mapping[AllocationId, AllocationStatus]],
    connect: Connector,
    record: Record,
) -> BackupKeeper:
    """What makes backups when they are due; `control` gets the desks of those that are asked for."""
    identity, clock = ground.identity, ground.clock
    sources = identity.name, replica, data_keys, clock
    collector = Collector(*sources, blobs=blobs, sharing=sharing, catch_up=control.catch_up)
    control.backups = BackupDesk(replica, clock, ground.ids, control, collector.prepare)
    control.volumes = VolumeDesk(identity, clock, replica, statuses, control.copies.exec, volumes, binds)
    reader = VolumeReader(identity, control, connect)
    return BackupKeeper(ground.config.backup, replica, data_keys, control.backups, reader.open, clock, record)
