"""Length-prefixed framing between nodes: a 4-byte big-endian length, then the payload. No I/O.

Payloads are opaque here. The length limit is checked as soon as a frame's prefix arrives.
"""

from typing import Final

from orca.errors import PeerProtocolError

PROTOCOL_VERSION: Final = 2
"""Version of the node-to-node mesh protocol. Version 2 has the same frames, and began with release 0.7.0."""

PROTOCOL_VERSION_LEAST: Final = 1
"""Oldest supported version. Two nodes use the newest version that both support."""

FRAME_BYTES_MAX: Final = 8 * 2**20
"""Larger than any Raft message (4 MiB plus overhead), yet small enough to buffer for many connections."""

_HEAD_BYTES: Final = 4


def encode_frame(payload: bytes) -> bytes:
    """Prefix `payload` with its length."""
    assert len(payload) <= FRAME_BYTES_MAX, f"frame of {len(payload)} bytes exceeds the limit of {FRAME_BYTES_MAX}"
    return len(payload).to_bytes(_HEAD_BYTES, "big") + payload


class FrameReader:
    """Reassembles frames from arbitrarily split data."""

    def __init__(self, bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._bytes_max = bytes_max
        self._held = bytearray()

    def feed(self, data: bytes | bytearray) -> list[bytes]:
        """Return the payloads that `data` completes, in order.

        Raises PeerProtocolError for an oversized frame, after which the stream is unusable.
        """
        self._held += data
        held = self._held
        frames: list[bytes] = []
        start, end = 0, len(held)
        while end - start >= _HEAD_BYTES:
            length = int.from_bytes(held[start : start + _HEAD_BYTES], "big")
            if length > self._bytes_max:
                raise PeerProtocolError(
                    f"a peer announced a frame of {length} bytes, over the limit of {self._bytes_max}; it "
                    "probably uses another protocol"
                )
            body = start + _HEAD_BYTES
            if end - body < length:
                break
            frames.append(bytes(memoryview(held)[body : body + length]))
            start = body + length
        if start:
            del held[:start]
        return frames

    @property
    def held_bytes(self) -> int:
        """Buffered bytes of an incomplete frame."""
        return len(self._held)
