"""Make patches, and take snapshots and read their streams. `increment_reader` runs this as a process.

Each line of the standard input is a request in JSON. The response is a `RESPONSE_HEADER`, and then a stream in zlib's
format. If a snapshot cannot be taken or a sync fails, the process prints the reason to the standard error and exits.
"""

import fcntl
import os
import struct
import sys
import zlib
from pathlib import Path
from typing import Final

import msgspec

from node.app_data.pool import subvolumes
from node.app_data.replication.patches.limits import NeedsSnapshotError
from node.app_data.replication.patches.patcher import Patcher
from node.app_data.replication.send_stream.commands import InvalidStreamError
from node.app_data.replication.send_stream.extension import HoleFinder, opening
from node.app_data.replication.send_stream.file_flags import changed_flags

RESPONSE_HEADER: Final = struct.Struct("=QI")
"""A patch's transaction, and the length of the stream. That is 0 if there is no patch, or no increment."""
STREAM_BYTES_MAX: Final = 2**20
COMPRESSED_BYTES_MAX: Final = 64 * 1024
"""Compressing a longer stream would delay its response by milliseconds, which a fast link does not win back."""


class TakeSnapshot(msgspec.Struct, tag=True):
    """Create `snapshot` of `live`, and read how it differs from `parent`."""

    live: str
    snapshot: str
    parent: str


class MakePatch(msgspec.Struct, tag=True):
    """Read how `live` has changed after the transaction `since`, which is that of `base` or of the last patch on it."""

    live: str
    base: str
    since: int


class _Patches:
    """Keeps the patcher of the latest snapshot between requests."""

    def __init__(self) -> None:
        self._patcher: Patcher | None = None

    def respond(self, request: MakePatch) -> tuple[int, bytes]:
        patcher = self._patcher
        if patcher is None or patcher.base != Path(request.base):
            patcher = Patcher(Path(request.live), Path(request.base))
            self._patcher = patcher
        if patcher.transaction != request.since:  # another process made the last patch, or the owner did not use it
            return 0, b""
        try:
            patch = patcher.next_patch()
        except NeedsSnapshotError:
            return 0, b""
        return patch.transaction, _compress(patch.commands)


def _take_snapshot(request: TakeSnapshot) -> bytes:
    live = Path(request.live)
    snapshot = Path(request.snapshot)
    subvolumes.create(snapshot, live, is_read_only=True)
    try:
        return _compress(_read_stream(snapshot, Path(request.parent), live))
    except OSError, InvalidStreamError:
        return b""  # the snapshot is then sent by `btrfs send`, which reports a lasting error


def _read_stream(snapshot: Path, parent: Path, live: Path) -> bytes:
    """Return how `snapshot` differs from `parent`. Raises OSError if the kernel's commands exceed the limit."""
    # Nothing reads the pipe meanwhile, so the kernel gives up as soon as it is full, however much has changed.
    reading, writing = os.pipe2(os.O_NONBLOCK)
    try:
        fcntl.fcntl(writing, fcntl.F_SETPIPE_SZ, STREAM_BYTES_MAX)
        subvolumes.send(snapshot, parent, writing)
        commands = os.read(reading, 2 * STREAM_BYTES_MAX)
    finally:
        os.close(reading)
        os.close(writing)
    return opening(changed_flags(snapshot, parent, live)) + HoleFinder().convert(commands)


def _compress(stream: bytes) -> bytes:
    """Return the stream in zlib's format.

    A few pages of a database then fit into a packet or two. TCP may spread a dozen over a third of a round trip.
    """
    level = zlib.Z_BEST_SPEED if len(stream) <= COMPRESSED_BYTES_MAX else zlib.Z_NO_COMPRESSION
    return zlib.compress(stream, level)


def main() -> int:
    """Serve requests until the input ends, and return the exit status."""
    decoder = msgspec.json.Decoder(TakeSnapshot | MakePatch)
    patches = _Patches()
    for line in sys.stdin.buffer:
        request = decoder.decode(line)
        try:
            if isinstance(request, MakePatch):
                transaction, stream = patches.respond(request)
            else:
                transaction, stream = 0, _take_snapshot(request)
        except OSError as error:
            sys.stderr.write(f"{error.strerror}\n")
            return 1
        sys.stdout.buffer.write(RESPONSE_HEADER.pack(transaction, len(stream)) + stream)
        sys.stdout.buffer.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
