"""Strict incremental readers for HTTP/1.1 body framing. No I/O."""

import re
from typing import Final, Protocol

from node.proxy.errors import BadBodyError, BadHeadError
from node.proxy.http1.header_parser import Field, Framing, parse_trailer_line

_TOKEN: Final = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
_QUOTED: Final = rb'"(?:[\t \x21\x23-\x5b\x5d-\x7e\x80-\xff]|\\[\t \x21-\x7e\x80-\xff])*"'
_CHUNK_LINE: Final = re.compile(
    rb"([0-9A-Fa-f]{1,15})(?:;" + _TOKEN + rb"(?:=(?:" + _TOKEN + rb"|" + _QUOTED + rb"))?)*"
)
"""RFC 9112 §7.1, without the "bad whitespace" of §7.1.1."""
_CHUNK_LINE_MAX: Final = 256
_TRAILER_BYTES_MAX: Final = 8192
LAST_CHUNK: Final = b"0\r\n\r\n"


class BodyReader(Protocol):
    """Extracts a body from a buffer incrementally; `trailers` is complete once `is_over`."""

    is_over: bool
    trailers: list[Field]

    def take(self, buffer: bytearray) -> bytes:
        """Remove and return the body bytes in `buffer`; empty if more input is needed.

        Raises BadBodyError on invalid framing.
        """
        ...

    def on_end_of_stream(self) -> None:
        """Handle end of stream. Raises BadBodyError if the body is incomplete."""
        ...


class LengthReader:
    """A body of `length` bytes."""

    def __init__(self, length: int) -> None:
        self._left = length
        self.is_over = length == 0
        self.trailers: list[Field] = []

    def take(self, buffer: bytearray) -> bytes:
        """Remove and return the available part of the body."""
        if len(buffer) <= self._left:
            piece = bytes(buffer)
            buffer.clear()
        else:
            piece = bytes(buffer[: self._left])
            del buffer[: self._left]
        self._left -= len(piece)
        self.is_over = self._left == 0
        return piece

    def on_end_of_stream(self) -> None:
        """Raise BadBodyError; a complete body never waits for more input."""
        raise BadBodyError(f"body ended {self._left} bytes early")


class UntilCloseReader:
    """A body delimited by the connection closing."""

    def __init__(self) -> None:
        self.is_over = False
        self.trailers: list[Field] = []

    def take(self, buffer: bytearray) -> bytes:
        """Remove and return the whole buffer."""
        piece = bytes(buffer)
        buffer.clear()
        return piece

    def on_end_of_stream(self) -> None:
        """Mark the body as complete."""
        self.is_over = True


class ChunkedReader:
    """A chunked body (RFC 9112 §7.1), with strict CRLF line endings and validated trailers.

    Some servers pad the size of a chunk with spaces, which is allowed if this `is_response`.
    """

    def __init__(self, *, is_response: bool = False) -> None:
        self._is_response = is_response
        self._left = 0
        self._is_at_crlf = False
        self._trailer_bytes = -1
        self.is_over = False
        self.trailers: list[Field] = []

    def take(self, buffer: bytearray) -> bytes:
        """Remove all chunks from `buffer` and return their data."""
        pieces: list[bytes] = []
        while not self.is_over and self._advance(buffer, pieces):
            pass
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def on_end_of_stream(self) -> None:
        """Raise BadBodyError; only the last chunk ends the body."""
        raise BadBodyError("body ended before the last chunk")

    def _advance(self, buffer: bytearray, pieces: list[bytes]) -> bool:
        """Parse one grammar element; return False if more input is needed."""
        if self._trailer_bytes >= 0:
            return self._take_trailer(buffer)
        if self._left:
            piece = bytes(buffer[: self._left])
            del buffer[: len(piece)]
            self._left -= len(piece)
            self._is_at_crlf = self._left == 0
            if piece:
                pieces.append(piece)
            return bool(piece)
        if self._is_at_crlf:
            if buffer[:2] == b"\r\n":
                del buffer[:2]
                self._is_at_crlf = False
                return True
            if buffer and buffer != b"\r":
                raise BadBodyError("chunk is longer than its declared size")
            return False
        return self._take_size(buffer)

    def _take_size(self, buffer: bytearray) -> bool:
        line = _take_line(buffer, _CHUNK_LINE_MAX)
        if line is None:
            return False
        match = _CHUNK_LINE.fullmatch(line.rstrip(b" \t") if self._is_response else line)
        if match is None:
            raise BadBodyError("malformed chunk size or extension")
        self._left = int(match[1], 16)
        if self._left == 0:
            self._trailer_bytes = 0
        return True

    def _take_trailer(self, buffer: bytearray) -> bool:
        line = _take_line(buffer, _TRAILER_BYTES_MAX)
        if line is None:
            return False
        if not line:
            self.is_over = True
            return False
        self._trailer_bytes += len(line)
        if self._trailer_bytes > _TRAILER_BYTES_MAX:
            raise BadBodyError("trailers are too long")
        try:
            self.trailers.append(parse_trailer_line(line))
        except BadHeadError as error:
            raise BadBodyError(error.reason) from error
        return True


def _take_line(buffer: bytearray, bytes_max: int) -> bytes | None:
    """Remove and return the first line of `buffer` without its CRLF; None if it is incomplete."""
    end = buffer.find(b"\n", 0, bytes_max + 2)
    if end < 0:
        if len(buffer) > bytes_max:
            raise BadBodyError("chunk line is too long")
        return None
    line = bytes(buffer[: end + 1])
    if not line.endswith(b"\r\n") or b"\r" in line[:-2]:
        raise BadBodyError("chunk line does not end with CRLF")
    del buffer[: end + 1]
    return line[:-2]


def make_reader(framing: Framing, length: int, *, is_response: bool = False) -> BodyReader:
    """Return the reader for `framing`."""
    match framing:
        case Framing.CHUNKED:
            return ChunkedReader(is_response=is_response)
        case Framing.UNTIL_CLOSE:
            return UntilCloseReader()
        case Framing.NONE | Framing.LENGTH:
            return LengthReader(length)


def last_chunk(trailers: list[Field]) -> bytes:
    """Encode the final chunk and the trailers."""
    return LAST_CHUNK if not trailers else b"0\r\n%b\r\n" % b"".join(b"%b: %b\r\n" % field for field in trailers)


def encode_chunk(piece: bytes) -> bytes:
    """Encode the non-empty `piece` as one chunk."""
    assert piece, "an empty chunk would end the body"
    return b"%x\r\n%b\r\n" % (len(piece), piece)
