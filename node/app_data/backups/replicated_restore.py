"""End replication before a restore replaces a Postgres's data: its standbys would be ahead of the restored copy."""

from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass

from consensus.state.commands.postgres import ResetReplication
from consensus.state.queries.replicated_data.lookup import replicating_service
from consensus.state.queries.replicated_data.postgres import lost_members
from node.core.state.proposer import Log, raise_if_rejected
from orca.errors import ConflictError
from orca.model.ids import NodeId, RequestId, ServiceId, display_name
from orca.timing.clock_rng_ids import Clock


@dataclass(frozen=True)
class ReplicatedRestore:
    """A restore of `volume` to `node`. It does nothing for a volume that Postgres does not replicate."""

    replica: Log
    clock: Clock
    node: NodeId
    volume: str

    def check(self, replaces: NodeId | None, *, overwrite: bool) -> NodeId | None:
        """Return the node whose lost data the restore takes over, by default `replaces`. Raises ConflictError."""
        state = self.replica.state
        if (service := replicating_service(state, (self.volume,))) is None:
            return replaces
        group = state.postgres[service]
        survivor, lost = self._survivor(service), lost_members(state, group)
        if not overwrite and group.members.keys() - lost:
            raise ConflictError(
                f"{display_name(service)} still has copies of {self.volume}", hint="use `--overwrite` to replace them"
            )
        return survivor if survivor in state.volumes[self.volume].lost else None

    async def reset_after(self, pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
        """Pass a backup on, and end replication once all of it has arrived, before the volume changes."""
        async for piece in pieces:
            yield piece
        if (service := replicating_service(self.replica.state, (self.volume,))) is not None:
            at_ms = self.clock.wall()
            request_id = RequestId(f"restore/{self.node}/{self.replica.state.revision}/{at_ms}")
            command = ResetReplication(
                request_id=request_id, at_ms=at_ms, actor="restore", service=service, node=self._survivor(service)
            )
            raise_if_rejected(await self.replica.propose(command))

    def _survivor(self, service: ServiceId) -> NodeId:
        state, name = self.replica.state, display_name(service)
        group, record = state.postgres[service], state.services.get(service)
        lost = lost_members(state, group)
        if record is not None and not record.is_stopped and group.members.keys() - lost:
            raise ConflictError(f"volume {self.volume} is in use by {name}", hint=f"run `orca stop {name}` first")
        if self.node == group.primary or self.node in group.members.keys() - lost:
            return self.node
        if self.node in group.members or group.primary not in lost:
            raise ConflictError(f"that node has no copy of {name}", hint="use `--on` with another node")
        return group.primary
