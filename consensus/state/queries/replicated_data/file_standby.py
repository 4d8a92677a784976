"""A file standby as replicated data: one copy, refreshed from time to time and promoted only by a command."""

from collections.abc import Collection

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.interface import ReplicatedData, StandbyCopy
from consensus.state.queries.volume_transfers import file_standbys_of
from consensus.state.records.volume_transfers import FileStandbyRecord
from orca.model.ids import NodeId


class FileStandby(ReplicatedData):
    """The volumes of one standby record."""

    def __init__(self, state: ClusterState, record: FileStandbyRecord) -> None:
        self._state, self._record = state, record
        self.volumes, self.owner = record.volume_ids, record.source

    def standbys(self) -> list[StandbyCopy]:
        """Return the one copy, which is complete after its first refresh."""
        record = self._record
        return [StandbyCopy(record.target, record.target_name, record.data_at_ms is not None, record.data_at_ms)]

    def has_every_write(self, nodes: Collection[NodeId]) -> bool:
        """Return whether the owner is among `nodes`, since the standby is always behind."""
        return self.owner in nodes

    def takeover_command(self, volume: str) -> str:
        """Return the command, which names the owner if several nodes have a volume of that name with a standby."""
        if len(file_standbys_of(self._state, (volume,))) == 1:
            return f"orca volume promote {volume}"
        owner = self._state.nodes.get(self.owner)
        return f"orca volume promote {volume} --from {self._record.source_name if owner is None else owner.name}"
