"""Parsers for the engine's multiplexed output streams and JSON lines. Never blocks.

See "Stream format" under "ContainerAttach" in the Docker Engine API: an eight-byte header (stream, three zeros,
big-endian size) and the payload. Each log frame holds a timestamp, a space and one line or 16 KiB of a longer one.
The log of a container with a TTY has no frames, only such lines.
"""

import codecs
import struct
from typing import Any, Final

import msgspec

from node.runtime.docker.engine.response_parser import time_ns
from node.runtime.interface import LogLine, LogStream
from orca.model.units import WallMs

FRAME_BYTES_MAX: Final = 2**20
JSON_LINE_BYTES_MAX: Final = 2**20
LINE_CHUNK_BYTES_MAX: Final = 16 * 1024

_HEAD: Final = struct.Struct(">BxxxL")
_ENGINE_ERROR: Final = 3


class EngineStreamError(ValueError):
    """The engine ended a stream with an error frame, as it may when a followed log is rotated."""


class FrameReader:
    """Splits a stream into (stream, payload) frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    @property
    def is_inside_frame(self) -> bool:
        """Whether the last frame is incomplete."""
        return bool(self._buffer)

    def feed(self, chunk: bytes) -> list[tuple[LogStream, bytes]]:
        """Return the frames that `chunk` completes. Raises ValueError on an invalid header."""
        self._buffer += chunk
        frames: list[tuple[LogStream, bytes]] = []
        start = 0
        while len(self._buffer) - start >= _HEAD.size:
            stream, size = _HEAD.unpack_from(self._buffer, start)
            if stream == _ENGINE_ERROR:
                text = self._buffer[start + _HEAD.size :][: min(size, 200)].decode(errors="replace").strip()
                raise EngineStreamError(f"Docker ended the stream with an error frame: {text}")
            if stream > 2 or size > FRAME_BYTES_MAX:
                raise ValueError(f"invalid frame header: stream {stream}, {size} bytes")
            end = start + _HEAD.size + size
            if len(self._buffer) < end:
                break
            payload = bytes(self._buffer[start + _HEAD.size : end])
            frames.append((LogStream.STDERR if stream == 2 else LogStream.STDOUT, payload))
            start = end
        del self._buffer[:start]
        return frames


class TerminalReader:
    """Splits the log of a container with a TTY into the payloads that frames would have."""

    def __init__(self) -> None:
        self._buffer = b""

    def feed(self, chunk: bytes) -> list[tuple[LogStream, bytes]]:
        """Return the lines that `chunk` completes. An empty chunk ends the stream."""
        data, start, lines = self._buffer + chunk, 0, []
        while (space := data.find(b" ", start)) >= 0:
            limit = space + 1 + LINE_CHUNK_BYTES_MAX  # a longer line continues with a new timestamp
            end = data.find(b"\n", space, limit) + 1 or limit
            if end > len(data):
                break
            lines.append(data[start:end])
            start = end
        self._buffer = data[start:]
        if not chunk:
            lines, self._buffer = [*lines, self._buffer], b""
        return [(LogStream.STDOUT, line.replace(b"\r\n", b"\n")) for line in lines if line]


class LogReader:
    """Converts log frames to lines, skipping those up to `after_ns`."""

    def __init__(self, after_ns: int = 0) -> None:
        self.last_ns = after_ns
        self._after_ns = after_ns
        self._frames: FrameReader | TerminalReader | None = None
        # A character may be split across chunks.
        decoder = codecs.getincrementaldecoder("utf-8")
        self._decoders = {stream: decoder(errors="replace") for stream in LogStream}

    @property
    def has_lines(self) -> bool:
        """Whether any line has been read."""
        return self.last_ns > self._after_ns

    def feed(self, chunk: bytes) -> list[LogLine]:
        """Return the lines that `chunk` completes; an empty one ends the log. Raises ValueError on invalid input."""
        if self._frames is None:
            self._frames = TerminalReader() if chunk[:1].isdigit() else FrameReader()
        lines: list[LogLine] = []
        for stream, payload in self._frames.feed(chunk):
            stamp, _, text = payload.partition(b" ")
            at_ns = time_ns(stamp.decode("ascii", "replace"))
            if at_ns <= self._after_ns:
                continue
            self.last_ns = max(self.last_ns, at_ns)
            is_whole = text.endswith(b"\n")
            text = text.removesuffix(b"\n")
            at_ms = WallMs(at_ns // 10**6)
            for start in range(0, max(len(text), 1), LINE_CHUNK_BYTES_MAX):
                piece = text[start : start + LINE_CHUNK_BYTES_MAX]
                is_last = is_whole and start + LINE_CHUNK_BYTES_MAX >= len(text)
                decoded = self._decoders[stream].decode(piece, is_last)
                lines.append(LogLine(at_ms=at_ms, stream=stream, text=decoded, is_cut=not is_last))
        return lines


class JsonLines:
    """Splits a stream into JSON objects, one per line."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, chunk: bytes) -> list[dict[str, Any]]:
        """Return the objects that `chunk` completes. Raises ValueError on invalid input."""
        self._buffer += chunk
        if b"\n" not in chunk:
            if len(self._buffer) > JSON_LINE_BYTES_MAX:
                raise ValueError(f"line is longer than {JSON_LINE_BYTES_MAX} bytes")
            return []
        *lines, rest = bytes(self._buffer).split(b"\n")
        self._buffer = bytearray(rest)
        # msgspec's own DecodeError is a ValueError.
        return [msgspec.json.decode(line, type=dict[str, Any]) for line in lines if line.strip()]
