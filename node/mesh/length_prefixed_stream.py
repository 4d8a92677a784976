"""Length-prefixed frames over a trio stream."""

from collections.abc import Iterable
from typing import Final

import trio

from node.core.network.framing import FRAME_BYTES_MAX, FrameReader, encode_frame
from orca.errors import NodeUnreachableError, OrcaError, PeerProtocolError

_RECEIVE_BYTES: Final = 256 * 1024


class FrameStream:
    """Sends and receives whole frames; one task may send while another receives."""

    def __init__(self, stream: trio.abc.Stream, *, bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._stream = stream
        self._reader = FrameReader(bytes_max)
        self._ready: list[bytes] = []

    async def send(self, payloads: Iterable[bytes]) -> None:
        """Send each payload as a frame, in a single write.

        Raises NodeUnreachableError if the connection is lost, or the error that the peer reset the stream with.
        """
        try:
            await self._stream.send_all(b"".join(map(encode_frame, payloads)))
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise _stream_error(error, "the peer closed the connection") from error

    async def receive_some(self) -> list[bytes]:
        """Return all available frames, at least one, or [] at end of stream.

        Raises PeerProtocolError for an oversized or truncated frame, NodeUnreachableError if the connection is lost, or
        the error that the peer reset the stream with.
        """
        if self._ready:
            ready, self._ready = self._ready, []
            return ready
        while True:
            try:
                data = await self._stream.receive_some(_RECEIVE_BYTES)
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                raise _stream_error(error, "the connection was lost") from error
            if not data:
                if self._reader.held_bytes:
                    raise PeerProtocolError("the peer closed its stream in the middle of a frame")
                return []
            if frames := self._reader.feed(data):
                return frames

    async def receive(self) -> bytes:
        """Return the next frame. Raises NodeUnreachableError at end of stream."""
        frames = await self.receive_some()
        if not frames:
            raise NodeUnreachableError("the peer closed the stream")
        self._ready = frames[1:]
        return frames[0]

    async def aclose(self) -> None:
        """Close the stream without waiting."""
        await trio.aclose_forcefully(self._stream)


def _stream_error(error: Exception, otherwise: str) -> OrcaError:
    """Return the error that broke a mesh stream, or a default for other streams."""
    cause = error.__cause__
    return type(cause)(cause.message) if isinstance(cause, OrcaError) else NodeUnreachableError(otherwise)
