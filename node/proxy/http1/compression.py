"""Optional gzip compression of responses. No I/O.

Only text above a minimum size is compressed, and never encoded, partial or `no-transform` responses or event streams.
Services whose responses mix secrets with client-controlled data should not enable it, because the compressed length
leaks the secret (BREACH, 2013).
"""

import re
import zlib
from collections.abc import Iterable
from typing import Final

from node.proxy.http1.body_framing import LAST_CHUNK, encode_chunk
from node.proxy.http1.header_parser import Field

BYTES_MIN: Final = 1024
"""Shorter responses fit in one packet anyway."""
_LEVEL: Final = 5
_TEXT: Final = re.compile(
    rb"(?:text/(?!event-stream)[\w.+-]+|application/(?:[\w.-]+\+)?(?:json|xml|javascript|wasm|x-ndjson)|image/svg\+xml)\b",
    re.IGNORECASE,
)
_GZIP: Final = re.compile(rb"(?:^|,)[ \t]*(?:x-)?gzip[ \t]*(?:;[ \t]*q=([0-9.]+))?[ \t]*(?=,|$)", re.IGNORECASE)


class Gzip:
    """A streaming compressor for one body."""

    def __init__(self) -> None:
        self._compressor = zlib.compressobj(_LEVEL, zlib.DEFLATED, 31)
        self._holds_some = False

    def add(self, piece: bytes) -> bytes:
        """Compress `piece` and return any output that is ready."""
        self._holds_some = True
        return self._compressor.compress(piece)

    def flush(self) -> bytes:
        """Flush, so that the client can decode everything added so far."""
        if not self._holds_some:
            return b""
        self._holds_some = False
        return self._compressor.flush(zlib.Z_SYNC_FLUSH)

    def end(self) -> bytes:
        """Finish the stream and return the remaining output."""
        return self._compressor.flush(zlib.Z_FINISH)


class GzipChunks:
    """A streaming compressor with chunked output; `sent` counts bytes without framing."""

    def __init__(self) -> None:
        self.sent = 0
        self._gzip = Gzip()

    def add(self, piece: bytes, *, is_last: bool) -> bytes:
        """Compress `piece` and return any chunks that are ready; with `is_last`, all remaining output."""
        ready = (self._gzip.add(piece) if piece else b"") + (self._gzip.end() if is_last else b"")
        return self._framed(ready) + (LAST_CHUNK if is_last else b"")

    def flush(self) -> bytes:
        """Flush, so that the client can decode everything added so far."""
        return self._framed(self._gzip.flush())

    def _framed(self, ready: bytes) -> bytes:
        self.sent += len(ready)
        return encode_chunk(ready) if ready else b""


def is_compressible(status: int, fields: Iterable[Field], length: int) -> bool:
    """Return whether a response may be compressed and would benefit; `length` is its Content-Length, if any."""
    if status != 200:
        return False
    said = {name.lower(): value for name, value in fields}
    return (
        _TEXT.match(said.get(b"content-type", b"")) is not None
        and b"content-encoding" not in said
        and b"no-transform" not in said.get(b"cache-control", b"").lower()
        and (length >= BYTES_MIN or b"content-length" not in said)
    )


def accepts_gzip(accepted: Iterable[bytes], method: bytes, minor: int) -> bool:
    """Return whether the client accepts a chunked gzip response; `accepted` are its Accept-Encoding values."""
    match = _GZIP.search(b",".join(accepted))
    return match is not None and (match[1] or b"1").strip(b"0.") != b"" and minor == 1 and method != b"HEAD"


def compressed_fields(fields: list[Field], *, is_pressed: bool) -> list[Field]:
    """Return the headers of a compressible response.

    If it is compressed (`is_pressed`), it becomes chunked and its ETag becomes weak.
    """
    fields = [*fields, (b"Vary", b"Accept-Encoding")]
    if not is_pressed:
        return fields
    changed: list[Field] = []
    for name, value in fields:
        lower = name.lower()
        if lower == b"etag" and not value.startswith(b"W/"):
            changed.append((name, b"W/" + value))
        elif lower not in (b"content-length", b"transfer-encoding", b"accept-ranges"):
            changed.append((name, value))
    return [*changed, (b"Content-Encoding", b"gzip"), (b"Transfer-Encoding", b"chunked")]
