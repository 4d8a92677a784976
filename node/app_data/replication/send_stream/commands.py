"""Read and write version 1 of the kernel's send stream, with three commands of our own. No I/O.

A stream is `MAGIC` followed by commands. A command has a header and attributes, each with a type and a length.
"""

import enum
import struct
from collections.abc import Mapping
from typing import Final, NamedTuple

MAGIC: Final = b"btrfs-stream\0" + struct.pack("<I", 1)
_COMMAND_HEADER: Final = struct.Struct("<IHI")
"""The length of the attributes, the kind, and a checksum. The mesh protects the stream, so the checksum is not used."""
_ATTRIBUTE_HEADER: Final = struct.Struct("<HH")
_COMMAND_BYTES_MAX: Final = 2**17
"""The kernel's commands have at most half of this."""


class Kind(enum.IntEnum):
    """The kinds of commands."""

    SUBVOL = 1
    SNAPSHOT = 2
    MKFILE = 3
    MKDIR = 4
    MKNOD = 5
    MKFIFO = 6
    MKSOCK = 7
    SYMLINK = 8
    RENAME = 9
    LINK = 10
    UNLINK = 11
    RMDIR = 12
    SET_XATTR = 13
    REMOVE_XATTR = 14
    WRITE = 15
    CLONE = 16
    TRUNCATE = 17
    CHMOD = 18
    CHOWN = 19
    UTIMES = 20
    END = 21

    HOLE = 1001
    """The file at `PATH` has `SIZE` zeros at `FILE_OFFSET`."""
    FLAGS_OF_NEW_FILE = 1002
    """The file that a later command creates as `INODE` has `FLAGS`."""
    FLAGS_OF_OLD_FILE = 1003
    """The file that has `PATH` in the parent snapshot now has `FLAGS`."""


class Attribute(enum.IntEnum):
    """The types of the attributes that a standby reads."""

    UUID = 1
    CTRANSID = 2
    INODE = 3
    SIZE = 4
    MODE = 5
    UID = 6
    GID = 7
    RDEV = 8
    MTIME = 10
    ATIME = 11
    XATTR_NAME = 13
    XATTR_DATA = 14
    PATH = 15
    PATH_TO = 16
    PATH_LINK = 17
    FILE_OFFSET = 18
    DATA = 19
    CLONE_UUID = 20
    CLONE_PATH = 22
    CLONE_OFFSET = 23
    CLONE_LENGTH = 24

    FLAGS = 1001


class InvalidStreamError(Exception):
    """The stream does not describe a snapshot that can be created here."""


class Attributes:
    """The attributes of one command. Raises InvalidStreamError."""

    def __init__(self, encoded_command: bytes) -> None:
        self._values: dict[int, bytes] = {}
        position = _COMMAND_HEADER.size
        while position + _ATTRIBUTE_HEADER.size <= len(encoded_command):
            attribute, length = _ATTRIBUTE_HEADER.unpack_from(encoded_command, position)
            start = position + _ATTRIBUTE_HEADER.size
            position = start + length
            self._values[attribute] = encoded_command[start:position]
        if position != len(encoded_command):
            raise InvalidStreamError("an attribute is longer than its command")

    def raw(self, attribute: Attribute) -> bytes:
        """Return the bytes of an attribute."""
        if attribute not in self._values:
            raise InvalidStreamError(f"a command lacks the attribute {attribute.name}")
        return self._values[attribute]

    def number(self, attribute: Attribute) -> int:
        """Return an attribute that is an unsigned integer."""
        return int.from_bytes(self.raw(attribute), "little")

    def path(self, attribute: Attribute = Attribute.PATH) -> bytes:
        """Return a path that is relative to the snapshot. The stream has an empty one for the snapshot itself."""
        return self.raw(attribute) or b"."

    def time_ns(self, attribute: Attribute) -> int:
        """Return a time in nanoseconds since 1970, which is negative for an earlier one."""
        value = self.raw(attribute)
        seconds = int.from_bytes(value[:8], "little", signed=True)
        nanoseconds = int.from_bytes(value[8:], "little")
        return seconds * 10**9 + nanoseconds


class Command(NamedTuple):
    """One command. `encoded` includes its header."""

    kind: int
    encoded: bytes


def encode_command(kind: Kind, attributes: Mapping[Attribute, bytes | int]) -> bytes:
    """Return a command as it appears in a stream."""
    body = bytearray()
    for attribute, value in attributes.items():
        encoded = value.to_bytes(8, "little") if isinstance(value, int) else value
        body += _ATTRIBUTE_HEADER.pack(attribute, len(encoded))
        body += encoded
    return _COMMAND_HEADER.pack(len(body), kind, 0) + body


class CommandReader:
    """Splits one stream into its commands, wherever its chunks end."""

    def __init__(self) -> None:
        self._unread = b""
        self._has_read_magic = False

    def read(self, chunk: bytes) -> list[Command]:
        """Return the commands that `chunk` completes. Raises InvalidStreamError."""
        buffer = self._unread + chunk
        position = 0
        if not self._has_read_magic and len(buffer) >= len(MAGIC):
            if not buffer.startswith(MAGIC):
                raise InvalidStreamError("it is not version 1 of the stream format")
            self._has_read_magic = True
            position = len(MAGIC)

        commands = []
        while self._has_read_magic and position + _COMMAND_HEADER.size <= len(buffer):
            length, kind, _checksum = _COMMAND_HEADER.unpack_from(buffer, position)
            if length > _COMMAND_BYTES_MAX:
                raise InvalidStreamError(f"a command has {length} bytes")
            end = position + _COMMAND_HEADER.size + length
            if end > len(buffer):
                break
            commands.append(Command(kind, buffer[position:end]))
            position = end

        self._unread = buffer[position:]
        return commands
