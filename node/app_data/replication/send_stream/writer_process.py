"""Create the snapshots that streams describe. `writer` runs this as a process, with a group's directory of snapshots.

The standard input has one stream after the other. Each is a series of chunks with a length in front, and ends with an
empty chunk. The process prints `DONE` for each. After an error it prints the reason to the standard error and exits.
"""

import errno
import inspect  # noqa: F401 - contextlib imports it on first use, when the process could no longer find it
import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from node.app_data.pool import subvolumes
from node.app_data.replication.send_stream.commands import (
    Attribute,
    Attributes,
    Command,
    CommandReader,
    InvalidStreamError,
    Kind,
)
from node.app_data.replication.send_stream.file_changes import FileChanges, change_flags

LENGTH_BYTES: Final = 4
DONE: Final = b"\n"
_SNAPSHOTS: Final = Path("/")
"""Where the directory of snapshots is while the process is confined to it."""


class NewSnapshot:
    """The snapshot of one stream. Raises OSError and InvalidStreamError."""

    def __init__(self) -> None:
        self._files = FileChanges(self._find_snapshot)
        self._flags_of_old_files: dict[bytes, int] = {}
        self._paths: dict[bytes, Path] = {}
        """The snapshots that the stream has referred to, by their UUID."""
        self._origin: Attributes | None = None
        """The attributes of the command that began the snapshot."""
        self._has_ended = False

    def apply(self, command: Command) -> None:
        """Apply the next command."""
        try:
            kind = Kind(command.kind)
        except ValueError as error:
            raise InvalidStreamError(f"the command {command.kind} is unknown") from error
        attributes = Attributes(command.encoded)

        if self._has_ended:
            raise InvalidStreamError("it goes on after its end")
        if self._origin is None:
            self._begin(kind, attributes)
        elif kind is Kind.END:
            self._files.close()
            self._has_ended = True
        else:
            self._files.apply(kind, attributes)

    def finish(self) -> None:
        """Mark the snapshot as received. A standby records no snapshot that lacks this mark."""
        if self._origin is None or not self._has_ended:
            raise InvalidStreamError("it is incomplete")
        subvolumes.mark_received(Path(), self._origin.raw(Attribute.UUID), self._origin.number(Attribute.CTRANSID))

    def _begin(self, kind: Kind, attributes: Attributes) -> None:
        match kind:
            case Kind.FLAGS_OF_NEW_FILE:
                self._files.flags_of_new_files[attributes.number(Attribute.INODE)] = attributes.number(Attribute.FLAGS)
            case Kind.FLAGS_OF_OLD_FILE:
                self._flags_of_old_files[attributes.path()] = attributes.number(Attribute.FLAGS)
            case Kind.SUBVOL | Kind.SNAPSHOT:
                self._create_subvolume(attributes, is_increment=kind is Kind.SNAPSHOT)
            case _:
                raise InvalidStreamError(f"it begins with the command {kind.name}")

    def _create_subvolume(self, attributes: Attributes, *, is_increment: bool) -> None:
        path = _SNAPSHOTS / os.fsdecode(attributes.path())
        parent = self._find_snapshot(attributes.raw(Attribute.CLONE_UUID)) if is_increment else None
        subvolumes.create(path, parent)
        os.chdir(path)
        self._origin = attributes
        self._paths[attributes.raw(Attribute.UUID)] = path
        if parent is not None:
            for file, flags in self._flags_of_old_files.items():
                change_flags(file, flags, parent)

    def _find_snapshot(self, uuid: bytes) -> Path:
        """Return the snapshot that has this UUID on the node that took it, which may be this one."""
        if uuid not in self._paths:
            self._paths[uuid] = _search_snapshots(uuid)
        return self._paths[uuid]


def _search_snapshots(uuid: bytes) -> Path:
    for path in _SNAPSHOTS.iterdir():
        try:
            snapshot = subvolumes.describe(path)
        except FileNotFoundError:  # the daemon has just deleted it
            continue
        if snapshot.is_read_only and uuid in {snapshot.id, snapshot.received_id}:
            return path
    raise OSError(errno.ENOENT, "the snapshot that it builds on is not here")


@contextmanager
def _confined_to(directory: str) -> Generator[None]:
    """Keep every path inside `directory`, whatever links the app has made.

    Between streams the process leaves it again, or the pool could not be unmounted.
    """
    with subvolumes.opened(Path("/")) as host_root:
        os.chroot(directory)
        try:
            os.chdir("/")
            yield
        finally:
            os.fchdir(host_root)
            os.chroot(".")


def _write_snapshot(pipe: BinaryIO) -> None:
    reader = CommandReader()
    snapshot = NewSnapshot()
    while length := int.from_bytes(pipe.read(LENGTH_BYTES), "little"):
        for command in reader.read(pipe.read(length)):
            snapshot.apply(command)
    snapshot.finish()


def main(directory: str) -> int:
    """Write snapshots until the input ends, and return the exit status."""
    with open(sys.stdin.fileno(), "rb", closefd=False) as pipe:
        while pipe.peek(1):
            try:
                with _confined_to(directory):
                    _write_snapshot(pipe)
            except InvalidStreamError as error:
                sys.stderr.write(f"the stream is invalid: {error}\n")
                return 1
            except OSError as error:
                place = "" if error.filename is None else f"{os.fsdecode(error.filename)!r}: "
                sys.stderr.write(f"{place}{error.strerror}\n")
                return 1
            os.write(sys.stdout.fileno(), DONE)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
