"""Take snapshots and read their streams, without the cost of starting `btrfs` twice. `reader` runs this as a process.

Each line of the standard input is a JSON list of three paths: the live data, the new snapshot, and its parent. The
response is the stream in zlib's format with its length in front, which is 0 if the stream is too large or cannot be
read. If there is no snapshot, the process prints the reason to the standard error and exits.
"""

import fcntl
import json
import os
import sys
import zlib
from pathlib import Path
from typing import Final

from node.app_data.pool import subvolumes
from node.app_data.replication.send_stream.commands import InvalidStreamError
from node.app_data.replication.send_stream.extension import HoleFinder, opening
from node.app_data.replication.send_stream.file_flags import changed_flags

LENGTH_BYTES: Final = 4
STREAM_BYTES_MAX: Final = 2**20
COMPRESSED_BYTES_MAX: Final = 64 * 1024
"""Compressing a longer stream would delay its response by milliseconds, which a fast link does not win back."""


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
    for line in sys.stdin:
        live, snapshot, parent = map(Path, json.loads(line))
        try:
            subvolumes.create(snapshot, live, is_read_only=True)
        except OSError as error:
            sys.stderr.write(f"{error.strerror}\n")
            return 1

        try:
            stream = _compress(_read_stream(snapshot, parent, live))
        except (OSError, InvalidStreamError):
            stream = b""  # the snapshot is then sent by `btrfs send`, which reports a lasting error
        sys.stdout.buffer.write(len(stream).to_bytes(LENGTH_BYTES, "little") + stream)
        sys.stdout.buffer.flush()
    return 0


if __name__ == "__main__":
    sys.exit(main())
