"""Raft messages over the mesh."""

from collections.abc import Callable

import structlog
import trio

from consensus.raft import Message, decode_message, encode_message
from node.core.network.framing import FrameReader
from node.mesh.driver import Mesh
from node.mesh.streams import MeshStream
from orca.errors import NodeUnreachableError, PeerProtocolError
from orca.model.ids import NodeId

_log = structlog.get_logger("orca.mesh")

Receive = Callable[[NodeId, Message], None]


class RaftTransport:
    """Sends a Raft replica's messages and passes incoming ones to `receive`."""

    def __init__(self, mesh: Mesh, receive: Receive) -> None:
        self._receive = receive
        self._mesh = mesh
        self._encoded: tuple[Message, bytes] | None = None

    def send(self, to: NodeId, message: Message) -> None:
        """Queue `message`; delivery is not guaranteed."""
        kept = self._encoded
        if kept is None or kept[0] is not message:  # the same append goes to several peers
            kept = self._encoded = (message, encode_message(message))
        self._mesh.send(to, kept[1])

    def flush(self) -> None:
        """Send the queued messages now."""
        self._mesh.flush()

    async def serve(self, peer: NodeId, stream: MeshStream, _subject: bytes) -> None:
        """Deliver the messages of one connection from `peer` in order, until it closes."""
        reader = FrameReader()

        def take(data: bytes) -> None:
            try:
                for payload in reader.feed(data):
                    self._receive(peer, decode_message(payload))
            except PeerProtocolError as error:
                _log.warning("failed to decode Raft message", peer=peer, reason=error.message)
                raise

        try:
            await stream.receive_into(take)
        except trio.BrokenResourceError as error:
            raise NodeUnreachableError("the connection was lost") from error
        if reader.held_bytes:
            raise PeerProtocolError(f"{peer} closed its stream in the middle of a frame")
