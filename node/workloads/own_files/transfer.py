"""Ask other nodes for a container's files, and fetch them: the client and the server of `Purpose.OWN_FILES`."""

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState
from node.mesh.chunk_stream import ChunkStream
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import exchange
from node.mesh.stream_purpose import Purpose
from node.workloads.own_files.offers import Offer, Offers
from node.workloads.own_files.parcels import Parcels
from node.workloads.own_files.policy import Parcel, may_read, may_supply
from orca.errors import ForbiddenError, NotAvailableError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation

_SILENCE_S: Final = 30.0
_DONE: Final = b"done"


class _Ask(msgspec.Struct, frozen=True, tag="ask"):
    """The response is an `Offer`."""

    successor: Allocation


class _Fetch(msgspec.Struct, frozen=True, tag="fetch"):
    """The response is an archive, which the client confirms."""

    parcel: Parcel


class _Collect(msgspec.Struct, frozen=True, tag="collect"):
    """The server fetches the parcel from the client, and then confirms that."""

    parcel: Parcel


_read_request: Final = reader(msgspec.msgpack.Decoder[_Ask | _Fetch | _Collect](_Ask | _Fetch | _Collect), "own files")
_read_offer: Final = reader(msgspec.msgpack.Decoder(Offer), "offer of files")


class Transfer:
    """Methods raise OrcaError."""

    def __init__(self, mesh: Mesh, state: Callable[[], ClusterState], offers: Offers, parcels: Parcels) -> None:
        self._mesh = mesh
        self._state = state
        self._invited: set[tuple[NodeId, AllocationId]] = set()
        """The nodes that this one has asked to fetch a replica's parcel."""
        self._offers = offers
        self._parcels = parcels

    async def ask(self, node: NodeId, successor: Allocation, timeout_s: float) -> Offer:
        """Return what another node has for `successor`."""
        request = msgspec.msgpack.encode(_Ask(successor))
        return _read_offer(await exchange(self._mesh, node, Purpose.OWN_FILES, request, timeout_s), node)

    async def send_ahead(self, node: NodeId, parcel: Parcel, timeout_s: float) -> None:
        """Have another node fetch a parcel from this one."""
        self._invited.add((node, parcel.replica.id))
        await exchange(self._mesh, node, Purpose.OWN_FILES, msgspec.msgpack.encode(_Collect(parcel)), timeout_s)

    async def fetch(self, node: NodeId, parcel: Parcel) -> None:
        """Store a parcel that `node` has offered. If that is this node, it may have to be copied from a container."""
        try:
            async with self._parcels.lock(parcel.replica.id):
                stored = self._parcels.get(parcel.replica.id)
                if stored is not None and stored.age_key >= parcel.age_key:
                    return
                if node != self._mesh.node:
                    await self._download(node, parcel)
                    return
                if not parcel.is_live or parcel.replica.node != node:
                    raise NotAvailableError("another replica has just taken them")
                async with aclosing(self._checked_archive(parcel)) as chunks:
                    await self._parcels.receive(parcel, chunks)
            await self._offers.note_taken(parcel)
        except OSError as error:
            raise NotAvailableError(f"cannot store them: {error}") from error

    async def _checked_archive(self, parcel: Parcel) -> AsyncGenerator[bytes]:
        async with self._offers.archive(parcel) as chunks:
            async for chunk in chunks:
                yield chunk

    async def _download(self, node: NodeId, parcel: Parcel) -> None:
        async with self._mesh.connect(node, Purpose.OWN_FILES) as frames:
            stream = ChunkStream(frames, node, _SILENCE_S)
            await stream.send(msgspec.msgpack.encode(_Fetch(parcel)))
            async with aclosing(stream.chunks()) as chunks:
                await self._parcels.receive(msgspec.structs.replace(parcel, is_taken=False), chunks)
            await stream.send(_DONE)
            await stream.receive()

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request. This is the mesh handler."""
        stream = ChunkStream(frames, peer, _SILENCE_S)
        match _read_request(await stream.receive(), peer):
            case _Ask(successor) if self._state().allocations.get(successor.id, successor).node == peer:
                await stream.send(msgspec.msgpack.encode(await self._offers.offer(successor)))
            case _Collect(parcel) if may_supply(self._state(), peer, parcel.replica):
                await self.fetch(peer, parcel)
                await stream.send(_DONE)
            case _Fetch(parcel) if self._may_fetch(peer, parcel.replica):
                await self._upload(parcel, stream)
            case _:
                raise ForbiddenError(f"{peer} does not run that service")

    def _may_fetch(self, peer: NodeId, replica: Allocation) -> bool:
        """Judge by this node's own description of the replica, because only the ID selects the files."""
        if (peer, replica.id) in self._invited:
            return True
        stored = self._parcels.get(replica.id)
        known = self._state().allocations.get(replica.id) if stored is None else stored.replica
        return known is not None and may_read(self._state(), peer, known)

    async def _upload(self, parcel: Parcel, stream: ChunkStream) -> None:
        try:
            async with self._offers.archive(parcel) as chunks:
                async for chunk in chunks:
                    await stream.send(chunk)
            # The end comes only now, when tar is known to have read everything.
            await stream.send(b"")
            await stream.receive()
            await self._offers.note_taken(parcel)
        except OSError as error:
            raise NotAvailableError(f"cannot read them: {error}") from error
        await stream.send(_DONE)
