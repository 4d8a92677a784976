"""The target's side of a simulated transfer."""

from collections.abc import Iterable

import msgspec

from consensus.state.records.volume_transfers import Transfer
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError
from orca.model.units import WallMs
from simulations.nodes.volumes.context import Steps, TransferContext
from simulations.nodes.volumes.disk import Contents
from simulations.nodes.volumes.stream import Request, Response, Stream, Verb


class Receiver:
    """One stream to the source, for the copy `generation`. Its methods raise OrcaError."""

    def __init__(self, context: TransferContext, transfer: Transfer, generation: str) -> None:
        daemon = context.daemon
        self._context = context
        self._transfer = transfer
        self._copies = {one.id: (transfer.id, one.id, generation) for one in transfer.volumes}
        self._stream = Stream(daemon, daemon.host.mesh.open(daemon.node, transfer.source, Purpose.VOLUME))

    def open(self) -> Steps[None]:
        """Have the source accept the transfer."""
        yield from self._call(Request(Verb.OPEN, self._transfer.id))

    def close(self) -> None:
        """Close the stream."""
        self._stream.close()

    def stage(self) -> Steps[None]:
        """Check that this node can take the volumes, and create their staging directories."""
        disk = self._context.disk
        for volume, key in self._copies.items():
            yield from self._context.step()
            if disk.has_data(volume):
                raise ConflictError(f"{volume} on {self._context.node} already has files")
            disk.check_space()
            disk.staged.setdefault(key, Contents(is_torn=True))

    def copy_live(self) -> Steps[None]:
        """Copy while the files change."""
        for volume in self._copies:
            yield from self._pull(volume)

    def copy_frozen(self) -> Steps[WallMs]:
        """Complete the copy while nothing writes. It has everything written before the returned time."""
        frozen = yield from self._call(Request(Verb.FREEZE))
        for volume in self._copies:
            yield from self._pull(volume)
        yield from self._call(Request(Verb.THAW))
        return frozen.at_ms

    def sync(self) -> Steps[None]:
        """Write the copies to disk."""
        yield from self._context.step()
        self._context.disk.sync()

    def _pull(self, volume: str) -> Steps[None]:
        disk, key = self._context.disk, self._copies[volume]
        disk.staged[key] = Contents(is_torn=True, is_synced=False)
        pulled = yield from self._call(Request(Verb.PULL, volume))
        disk.check_space()
        disk.staged[key] = Contents(writes=pulled.writes, is_torn=pulled.is_torn, is_synced=False)

    def _call(self, request: Request) -> Steps[Response]:
        yield from self._context.step()
        self._stream.send(request)
        response = msgspec.msgpack.decode((yield from self._stream.receive()), type=Response)
        if response.error:
            raise ConflictError(response.error)
        return response


def install_copies(
    context: TransferContext, volumes: Iterable[str], transfer: str, generation: str
) -> Steps[dict[str, str]]:
    """Install the copies one by one, and return the volumes' fingerprints. Raises ConflictError."""
    fingerprints = {}
    for volume in volumes:
        yield from context.step()
        context.disk.install(transfer, volume, generation)
        fingerprints[volume] = context.disk.fingerprint(volume)
    return fingerprints
