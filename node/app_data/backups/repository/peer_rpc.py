"""The runner's requests to the nodes that have the data: server and client of `Purpose.BACKUP`.

A request is followed by its input and answered with its output and a result. An empty frame ends each stream.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from typing import Final

import msgspec
import trio

from consensus.driver import ReplicaDriver
from node.app_data.backups.repository.catalog import Part
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.wal_positions import Mark, Replay
from node.app_data.backups.thread_streams import unwrap_single_exception
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.stream_purpose import Purpose
from orca.errors import ConflictError, ForbiddenError, NotAvailableError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import LogIndex, NodeId, ServiceId
from orca.model.monitoring.doctor import Finding
from orca.model.restores.views import RestorePhase

SILENCE_S: Final = 3600.0
"""A `before` command may dump a database before the first byte."""
_SLOW_DISK_BYTES_PER_S: Final = 2**21
_CATCH_UP_S: Final = 30.0


class _Message(msgspec.Struct, frozen=True, kw_only=True):
    """Unknown fields are ignored, so that later releases can add some."""


class ReadVolume(_Message, frozen=True, tag="read_volume"):
    """Outputs a volume as a tar. Its `companions` are copied at the same instant, and kept for the same `backup`."""

    volume: str
    backup: str = ""
    companions: tuple[str, ...] = ()


class PrepareVolume(_Message, frozen=True, tag="prepare_volume"):
    """Creates a volume of a restored cluster, and fails if it has files."""

    volume: str
    storage: str


class WriteVolume(_Message, frozen=True, tag="write_volume"):
    """Restores a volume from the input. In a restored cluster, `source` is the node that had it.

    With `restore`, nothing is replaced unless that restore of the volume's project is still in that phase. With
    `replay`, the volume gets the result of that.
    """

    volume: str
    storage: str | None
    overwrite: bool
    source: NodeId | None = None
    restore: tuple[str, RestorePhase] | None = None
    replay: Replay | None = None


class ReadWal(_Message, frozen=True, tag="read_wal"):
    """Outputs the WAL of a volume's Postgres up to a new mark, from the `previous` one if it continues that."""

    volume: str
    previous: Mark | None = None


class ReleaseWal(_Message, frozen=True, tag="release_wal"):
    """Tells a volume's Postgres that its WAL is no longer archived."""

    volume: str


class FindFiles(_Message, frozen=True, tag="find_files"):
    """Asks whether a volume has any files."""

    volume: str


class ReadImage(_Message, frozen=True, tag="read_image"):
    """Outputs an image as a tar."""

    digest: str


class LoadImage(_Message, frozen=True, tag="load_image"):
    """Loads an image from the input."""

    digest: str


class RunTrial(_Message, frozen=True, tag="trial"):
    """Starts a replica in isolation. The input has the tars of `parts`, one after the other.

    A part for which there is one of `replays` is followed by its WAL.
    """

    service: ServiceId
    slot: int
    parts: tuple[Part, ...]
    replays: tuple[Replay, ...] = ()


class CheckDestinations(_Message, frozen=True, tag="check"):
    """Asks for the doctor's findings about the node's backup destinations."""


class Result(_Message, frozen=True):
    """Describes a volume that was read, or the outcome of a trial or check."""

    files: int = 0
    method: str = ""
    storage: str = ""
    is_healthy: bool = False
    note: str = ""
    served_by: str = ""
    findings: tuple[Finding, ...] = ()
    until_ms: int = 0
    """The volume's data has nothing from after this time on its node's clock, which was `age_ms` ago."""
    age_ms: int = 0
    pause_ms: int = 0
    omissions: tuple[str, ...] = ()
    examined: tuple[str, ...] = ()
    """The databases, as `<volume>:<path>`, about whose integrity the `note` of a trial reports."""
    mark: Mark | None = None
    continues: bool = False


type Request = (
    ReadVolume
    | PrepareVolume
    | WriteVolume
    | FindFiles
    | ReadImage
    | LoadImage
    | RunTrial
    | CheckDestinations
    | ReadWal
    | ReleaseWal
)
type Handle = Callable[[Request, AsyncIterator[bytes], Send], Awaitable[Result]]
type Produce = Callable[[Send], Awaitable[None]]
read_request: Final = reader(msgspec.msgpack.Decoder(tuple[LogIndex, Request]), "backup request")
read_result: Final = reader(msgspec.msgpack.Decoder(Result), "backup result")


async def discard(_: object) -> None:
    """Ignore output, or produce no input."""


class BackupPeers:
    """`handle` performs a request on this node."""

    def __init__(self, mesh: Mesh, replica: ReplicaDriver, handle: Handle) -> None:
        self._mesh, self._replica, self._handle = mesh, replica, handle

    async def call(self, node: NodeId, request: Request, *, produce: Produce = discard, send: Send = discard) -> Result:
        """Perform a request on any node. If `produce` fails, the input never ends. Raises OrcaError."""

        def watched(inner: Send, *, is_input: bool) -> Send:
            size = 0

            async def forward(piece: bytes) -> None:
                nonlocal size
                size += len(piece) * is_input  # the node still has to unpack it after the last byte
                scope.deadline = trio.current_time() + SILENCE_S + size / _SLOW_DISK_BYTES_PER_S
                await inner(piece)

            return forward

        perform = self._locally if node == self._mesh.node else self._remotely
        with trio.move_on_after(SILENCE_S) as scope, unwrap_single_exception():
            return await perform(
                node, request, lambda to: produce(watched(to, is_input=True)), watched(send, is_input=False)
            )
        raise NotAvailableError(f"aborted after {SILENCE_S / 60:g} minutes or more without progress")

    async def _locally(self, _node: NodeId, request: Request, produce: Produce, send: Send) -> Result:
        sender, receiver = trio.open_memory_channel[bytes](1)

        async def feed() -> None:
            await produce(sender.send)
            sender.close()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(feed)
            result = await self._handle(request, receiver, send)
            async for _ in receiver:  # `produce` may still fail after its last byte
                pass
        return result

    async def _remotely(self, node: NodeId, request: Request, produce: Produce, send: Send) -> Result:
        async with self._mesh.connect(node, Purpose.BACKUP) as frames:
            await frames.send((msgspec.msgpack.encode((self._replica.state.revision, request)),))
            await produce(_sender(frames))
            await frames.send((b"",))
            while piece := await frames.receive():
                await send(piece)
            return read_result(await frames.receive(), node)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Handle one request, on a state that is at least as new as the sender's."""
        index, request = read_request(await frames.receive(), peer)
        with trio.move_on_after(_CATCH_UP_S) as scope:
            await self._replica.wait_applied(index)
        if scope.cancelled_caught:
            raise NotAvailableError("the node's copy of the cluster state is out of date")
        sender = self._replica.state.nodes.get(peer)
        if not isinstance(request, CheckDestinations) and (sender is None or sender.role is not NodeRole.MEMBER):
            raise ForbiddenError(f"{peer} is not a member and cannot run backups")
        async with aclosing(_received(frames)) as pieces:
            try:
                result = await self._handle(request, pieces, _sender(frames))
            except ConflictError as error:  # the mesh carries no hint
                raise ConflictError("; ".join(filter(None, (error.message, error.hint)))) from error
            async for _ in pieces:
                pass
        await frames.send((b"", msgspec.msgpack.encode(result)))


def _sender(frames: FrameStream) -> Send:
    async def send(piece: bytes) -> None:
        if piece:
            await frames.send((piece,))

    return send


async def _received(frames: FrameStream) -> AsyncGenerator[bytes]:
    while piece := await frames.receive():
        yield piece
