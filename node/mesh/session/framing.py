"""The frame format: a ten-byte header followed by the payload.

    kind 1 | flags 1 | stream 4 | length 4 | payload

Numbers are big-endian. Kinds of 128 and above are optional and skipped if unknown. Any other unknown kind closes the
session, because the receiver cannot know what it would miss.
"""

import enum
import struct
from collections.abc import Iterator
from typing import Final, NewType

from orca.errors import PeerProtocolError

StreamId = NewType("StreamId", int)
"""Increasing; odd for the dialer's streams and even for the listener's. 0 is the session itself."""

SESSION: Final = StreamId(0)
HEAD: Final = struct.Struct(">BBII")
OPTIONAL: Final = 0x80
DATA_BYTES_MAX: Final = 256 * 1024
"""Matches the read and write size; shorter frames cost both sides extra loop iterations."""
CONTROL_BYTES_MAX: Final = 8 * 1024
"""Payload limit for all frames except DATA, because they are buffered until complete."""
STREAM_MAX: Final = 2**32 - 1


class Kind(enum.IntEnum):
    """The type of a frame."""

    HELLO = 1
    OPEN = 2
    DATA = 3
    WINDOW = 4
    END = 5
    RESET = 6
    PING = 7
    PONG = 8
    GOAWAY = 9


class Priority(enum.IntEnum):
    """A stream's scheduling class, sent in the flags of OPEN and DATA."""

    URGENT = 0
    """Sent first and exempt from the connection window; limited to a few streams."""
    INTERACTIVE = 1
    BULK = 2


_KINDS: Final = {int(kind): kind for kind in Kind}
_DATA: Final = int(Kind.DATA)
Part = tuple[Kind, int, StreamId, bytes | memoryview]
"""Kind, flags, stream and payload. For DATA, the payload is a view of the part received so far."""


def encode(kind: Kind, stream: StreamId, payload: bytes = b"", flags: int = 0) -> bytes:
    """Encode a complete frame."""
    return HEAD.pack(kind, flags, stream, len(payload)) + payload


class FrameParser:
    """An incremental frame parser that buffers at most one control frame."""

    def __init__(self) -> None:
        self._held = bytearray()
        self._left = 0
        """Remaining payload bytes of a partial DATA frame or a skipped optional frame."""
        self._flags = 0
        self._stream: StreamId | None = None
        self.unknown = 0
        """The number of optional frames skipped."""

    @property
    def held_bytes(self) -> int:
        """The buffered bytes of an incomplete frame."""
        return len(self._held)

    def parse(self, data: bytes | bytearray | memoryview) -> Iterator[Part]:
        """Yield the complete control frames and any DATA fragments in `data`.

        Raises PeerProtocolError on invalid input, after which the parser is unusable.
        """
        view = memoryview(data)
        at, end = 0, len(view)
        while at < end:
            if self._left:
                until = min(end, at + self._left)
                self._left -= until - at
                if self._stream is not None:
                    yield Kind.DATA, self._flags, self._stream, view[at:until]
                at = until
                continue
            if self._held:
                at += self._fill(view, at)
                part = self._whole()
                if part is not None:
                    yield part
                continue
            if end - at < HEAD.size:
                self._held += view[at:]
                return
            kind, flags, stream, length = HEAD.unpack_from(view, at)
            if kind == _DATA and length <= DATA_BYTES_MAX:
                self._flags, self._stream, self._left = flags, StreamId(stream), length
                at += HEAD.size
                continue
            self._check(kind, length)
            whole = at + HEAD.size + length
            if whole > end:
                self._held += view[at:]
                self._skip(kind, length)
                return
            if kind in _KINDS:
                yield _KINDS[kind], flags, StreamId(stream), bytes(view[at + HEAD.size : whole])
            else:
                self.unknown += 1
            at = whole

    def _fill(self, view: memoryview, at: int) -> int:
        """Extend the buffered frame from `view` and return the number of bytes taken."""
        held = self._held
        wanted = HEAD.size
        if len(held) >= HEAD.size:
            wanted += int.from_bytes(held[6:10], "big")
        taken = view[at : at + wanted - len(held)]
        held += taken
        return len(taken)

    def _whole(self) -> Part | None:
        """Return the buffered frame if it is complete."""
        held = self._held
        if len(held) < HEAD.size:
            return None
        kind, flags, stream, length = HEAD.unpack_from(held)
        if kind == _DATA and length <= DATA_BYTES_MAX:
            held.clear()
            self._flags, self._stream, self._left = flags, StreamId(stream), length
            return None
        self._check(kind, length)
        if kind not in _KINDS:
            self._skip(kind, length)
            return None
        if len(held) < HEAD.size + length:
            return None
        payload = bytes(held[HEAD.size :])
        held.clear()
        return _KINDS[kind], flags, StreamId(stream), payload

    def _skip(self, kind: int, length: int) -> None:
        """Skip an unknown optional frame without buffering it."""
        if kind not in _KINDS:
            self._left = length - (len(self._held) - HEAD.size)
            self._stream = None
            self._held.clear()
            self.unknown += 1

    def _check(self, kind: int, length: int) -> None:
        if kind in _KINDS:
            bytes_max = DATA_BYTES_MAX if kind == _DATA else CONTROL_BYTES_MAX
            if length > bytes_max:
                name = Kind(kind).name
                raise PeerProtocolError(f"peer sent a {name} frame of {length} bytes; the limit is {bytes_max}")
        elif not kind & OPTIONAL:
            raise PeerProtocolError(f"peer sent a frame of unknown kind {kind}")
        elif length > DATA_BYTES_MAX:
            raise PeerProtocolError(f"peer sent a frame of {length} bytes; the limit is {DATA_BYTES_MAX}")
