"""Find the Postgres that writes a volume on this node, and send its WAL to the repository's runner."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import is_standby_copy
from consensus.state.queries.volumes.groups import allocations_using
from node.app_data.backups.postgres_backup import find_data_directory
from node.app_data.backups.reader_factory import Exec
from node.app_data.backups.repository.peer_rpc import ReadWal, ReleaseWal, Result
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.wal_capture import WalSource
from orca.errors import ConflictError, InstanceNotFoundError, RuntimeFailedError
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import RuntimeKind
from orca.model.volumes.storage import volumes_of, written_volumes


def archives_wal(state: ClusterState) -> bool:
    """Return whether the cluster keeps WAL in its repository, if it has one. A drill only reads that."""
    return not state.settings.is_drill


def containers_writing(state: ClusterState, node: NodeId, volume: str) -> list[Allocation]:
    """Return the containers on `node` that should be running and may write to `volume`."""
    return [
        replica
        for replica in allocations_using(state, node, (volume,))
        if replica.desired is DesiredStatus.RUNNING and (spec := state.spec_of(replica)).runtime is RuntimeKind.DOCKER
        if any(written.id == volume for written in written_volumes(spec, replica.slot))
    ]


@dataclass(frozen=True)
class LocalServers:
    """Methods raise OrcaError. `check_current` does so if another node may have taken over a volume in a pool."""

    node: NodeId
    state: Callable[[], ClusterState]
    open_exec: Exec
    check_current: Callable[[str], Awaitable[None]]

    async def read(self, request: ReadWal, send: Send) -> Result:
        """Return no mark if no Postgres runs on the volume, and a note if its WAL cannot be archived."""
        state = self.state()
        if is_standby_copy(state, request.volume, self.node):
            raise ConflictError("another node has taken it over")
        if (found := await self._find(state, request.volume)) is None:
            return Result()
        replica, source = found
        spec = state.spec_of(replica)
        if refusal := await source.refusal(is_replicated=spec.postgres is not None):
            return Result(note=refusal)
        mark, continues = await source.read(request.previous, send)
        await self.check_current(request.volume)
        return Result(mark=replace(mark, service=spec.id, revision=replica.revision), continues=continues)

    async def release(self, request: ReleaseWal) -> None:
        """Let the server remove its WAL as it did before."""
        if (found := await self._find(self.state(), request.volume)) is not None:
            await found[1].release()

    async def _find(self, state: ClusterState, volume: str) -> tuple[Allocation, WalSource] | None:
        found = []
        for replica in containers_writing(state, self.node, volume):
            run = partial(self.open_exec, replica.id)
            names = {mounted.mount.target: mounted.id for mounted in volumes_of(state.spec_of(replica), replica.slot)}
            with suppress(InstanceNotFoundError, RuntimeFailedError):  # it is not running
                if (directory := await find_data_directory(run, list(names))) and names[directory.target] == volume:
                    found.append((replica, WalSource(run, directory)))
        return max(found, key=lambda pair: pair[1].directory.is_serving, default=None)  # others may share its files
