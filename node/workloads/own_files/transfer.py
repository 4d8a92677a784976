"""Offer saved layers to their successors, and fetch them: the client and the server of `Purpose.OWN_FILES`."""

from collections.abc import Callable
from contextlib import aclosing, suppress
from pathlib import Path
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.succession import is_same_container, is_same_position
from node.core.state.observed_state import ObservedTable
from node.mesh.chunk_stream import ChunkStream
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import exchange
from node.mesh.stream_purpose import Purpose
from node.runtime.docker import DockerRuntime
from node.workloads.own_files import layers
from node.workloads.own_files.policy import SavedLayer, can_reach, may_read, may_supply
from node.workloads.own_files.saved_layers import SavedLayers
from node.workloads.own_files.search import disposable_paths
from node.workloads.own_files.server_data import has_server_data, lacks_volume
from orca.errors import ForbiddenError, InstanceNotFoundError, NotAvailableError
from orca.model.apps.data_paths import data_path_of
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

_SILENCE_S: Final = 30.0
_DONE: Final = b"done"


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """The newest layer that a node has for a replica. If it `is_pending`, a newer one will follow."""

    layer: SavedLayer | None = msgspec.field(default=None, name="parcel")
    is_pending: bool = False


class _Ask(msgspec.Struct, frozen=True, tag="ask"):
    """The response is an `Offer`."""

    successor: Allocation


class _Fetch(msgspec.Struct, frozen=True, tag="fetch"):
    """The response is an archive, which the client confirms."""

    layer: SavedLayer = msgspec.field(name="parcel")


class _Collect(msgspec.Struct, frozen=True, tag="collect"):
    """The server fetches the layer from the client, and then confirms that."""

    layer: SavedLayer = msgspec.field(name="parcel")


_read_request: Final = reader(msgspec.msgpack.Decoder[_Ask | _Fetch | _Collect](_Ask | _Fetch | _Collect), "own files")
_read_offer: Final = reader(msgspec.msgpack.Decoder(Offer), "offer of files")


async def describe_container(docker: DockerRuntime, allocation: AllocationId, node: NodeId) -> Allocation:
    """Return the replica of a container that the state has forgotten. Raises OrcaError."""
    instance = await docker.status(allocation)
    return Allocation(
        id=allocation,
        service=instance.service,
        revision=instance.revision,
        template=instance.template,
        slot=instance.slot,
        node=node,
        created_at_ms=instance.started_at_ms or WallMs(0),
    )


class Transfer:
    """Methods raise OrcaError."""

    def __init__(
        self,
        mesh: Mesh,
        state: Callable[[], ClusterState],
        observed: ObservedTable,
        docker: DockerRuntime,
        saved_layers: SavedLayers,
    ) -> None:
        self._mesh = mesh
        self._state = state
        self._observed = observed
        self._docker = docker
        self._layers = saved_layers
        self._invited: set[tuple[NodeId, AllocationId]] = set()
        """The nodes that this one has asked to fetch a replica's layer."""

    async def offer(self, successor: Allocation) -> Offer:
        """Return what this node has for `successor`."""
        if successor.id not in self._state().allocations:
            return Offer(is_pending=True)  # this node's state is behind
        successor = self._state().allocations[successor.id]
        spec = self._state().spec_of(successor)

        for name in self._docker.stopped_containers(successor.service):
            placed = self._state().allocations.get(name)
            if placed is None or placed.desired is DesiredStatus.STOPPED:
                with suppress(InstanceNotFoundError):
                    if await self._has_files_for(name, spec, successor):
                        return Offer(is_pending=True)  # the reconciler is about to remove it

        own = [saved for saved in self._layers.by_replica.values() if is_same_position(spec, saved.replica, successor)]
        for saved in sorted(own, key=lambda saved: saved.age_key, reverse=True):
            if await has_server_data(saved, self._layers.files_of(saved.replica.id), spec):
                # It goes to any node, whatever its size. But only once, or it would replace the volume's newer data.
                return Offer() if saved.is_taken else Offer(layer=saved)
            if is_same_container(spec, saved.replica, successor):
                is_in_reach = can_reach(saved, self._observed.nodes, self._mesh.node, successor.node)
                return Offer(layer=saved) if is_in_reach else Offer()
        return Offer()

    async def _has_files_for(self, container: AllocationId, spec: ServiceSpec, successor: Allocation) -> bool:
        stopped = await describe_container(self._docker, container, self._mesh.node)
        if is_same_container(spec, stopped, successor):
            return True
        if not (data_path_of(spec) and is_same_position(spec, stopped, successor)):
            return False
        return lacks_volume(await self._docker.own_files(container), spec)

    async def ask(self, node: NodeId, successor: Allocation, timeout_s: float) -> Offer:
        """Return what another node has for `successor`."""
        request = msgspec.msgpack.encode(_Ask(successor))
        return _read_offer(await exchange(self._mesh, node, Purpose.OWN_FILES, request, timeout_s), node)

    async def send_ahead(self, node: NodeId, saved: SavedLayer, timeout_s: float) -> None:
        """Have another node fetch a layer from this one."""
        self._invited.add((node, saved.replica.id))
        await exchange(self._mesh, node, Purpose.OWN_FILES, msgspec.msgpack.encode(_Collect(saved)), timeout_s)

    async def fetch(self, node: NodeId, saved: SavedLayer) -> None:
        """Store a layer that `node` has offered, unless this node has it."""
        async with self._layers.lock(saved.replica.id):
            stored = self._layers.by_replica.get(saved.replica.id)
            if node == self._mesh.node or (stored is not None and stored.age_key >= saved.age_key):
                return
            async with self._mesh.connect(node, Purpose.OWN_FILES) as frames:
                stream = ChunkStream(frames, node, _SILENCE_S)
                await stream.send(msgspec.msgpack.encode(_Fetch(saved)))
                try:
                    async with aclosing(stream.chunks()) as chunks:
                        await self._layers.receive(msgspec.structs.replace(saved, is_taken=False), chunks)
                except OSError as error:
                    raise NotAvailableError(f"cannot store them: {error}") from error
                await stream.send(_DONE)
                await stream.receive()

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request. This is the mesh handler."""
        stream = ChunkStream(frames, peer, _SILENCE_S)
        match _read_request(await stream.receive(), peer):
            case _Ask(successor) if self._state().allocations.get(successor.id, successor).node == peer:
                await stream.send(msgspec.msgpack.encode(await self.offer(successor)))
            case _Collect(saved) if may_supply(self._state(), peer, saved.replica):
                await self.fetch(peer, saved)
                await stream.send(_DONE)
            case _Fetch(saved) if self._may_fetch(peer, saved.replica.id):
                try:
                    await self._upload(saved.replica, stream)
                except OSError as error:
                    raise NotAvailableError(f"cannot read them: {error}") from error
                await stream.send(_DONE)
            case _:
                raise ForbiddenError(f"{peer} does not run that service")

    def _may_fetch(self, peer: NodeId, replica: AllocationId) -> bool:
        """Judge by this node's own description of the replica, because only the ID selects the files."""
        stored = self._layers.by_replica.get(replica)
        may_read_stored = stored is not None and may_read(self._state(), peer, stored.replica)
        return may_read_stored or (peer, replica) in self._invited

    async def _upload(self, replica: Allocation, stream: ChunkStream) -> None:
        async with self._layers.lock(replica.id):
            stored = self._layers.by_replica.get(replica.id)
            files = await self._stopped_layer(replica.id) if stored is None else self._layers.files_of(replica.id)
            record = self._state().services.get(replica.service)
            async with layers.archive_of(files, () if record is None else disposable_paths(record.spec)) as chunks:
                async for chunk in chunks:
                    await stream.send(chunk)

            # The end comes only now, when tar is known to have read everything.
            await stream.send(b"")
            await stream.receive()
            if stored is not None:
                await self._layers.mark_taken(stored)

    async def _stopped_layer(self, replica: AllocationId) -> Path:
        own_files = await self._docker.own_files(replica)
        if own_files.layer is None or own_files.is_running:
            raise NotAvailableError(f"the files of replica {replica} are not ready to be sent")
        return own_files.layer
