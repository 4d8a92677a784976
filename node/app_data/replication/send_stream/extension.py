"""Add our own commands to the kernel's stream while the owner sends it. Never blocks."""

from collections.abc import Iterable, Iterator
from typing import Final

from node.app_data.replication.send_stream.commands import (
    MAGIC,
    Attribute,
    Attributes,
    Command,
    CommandReader,
    Kind,
    encode_command,
)
from node.app_data.replication.send_stream.file_flags import FlagChange

_BLOCK_OF_ZEROS: Final = bytes(4096)


def opening(changes: Iterable[FlagChange]) -> bytes:
    """Return the start of a stream. The flags come first, because `chattr +C` works only on an empty file."""
    return MAGIC + b"".join(_flag_commands(changes))


def _flag_commands(changes: Iterable[FlagChange]) -> Iterator[bytes]:
    for change in changes:
        if change.path_in_parent is None:
            yield encode_command(Kind.FLAGS_OF_NEW_FILE, {Attribute.INODE: change.inode, Attribute.FLAGS: change.flags})
        else:
            path = change.path_in_parent
            yield encode_command(Kind.FLAGS_OF_OLD_FILE, {Attribute.PATH: path, Attribute.FLAGS: change.flags})


class HoleFinder:
    """Turns the output of one `btrfs send` into the commands that follow `opening`."""

    def __init__(self) -> None:
        self._reader = CommandReader()

    def convert(self, chunk: bytes) -> bytes:
        """Return the commands that `chunk` completes, with holes for writes of zeros. Raises InvalidStreamError."""
        return b"".join(map(_with_hole, self._reader.read(chunk)))


def _with_hole(command: Command) -> bytes:
    # The data is the last attribute of a write, so this rules out most commands without parsing them.
    if command.kind != Kind.WRITE or not command.encoded.endswith(_BLOCK_OF_ZEROS):
        return command.encoded

    attributes = Attributes(command.encoded)
    data = attributes.raw(Attribute.DATA)
    if data != bytes(len(data)):
        return command.encoded
    return encode_command(
        Kind.HOLE,
        {
            Attribute.PATH: attributes.raw(Attribute.PATH),
            Attribute.FILE_OFFSET: attributes.raw(Attribute.FILE_OFFSET),
            Attribute.SIZE: len(data),
        },
    )
