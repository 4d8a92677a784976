"""A path in a replica's file system."""

import enum
from typing import Final

import msgspec

TAR: Final = "application/x-tar"
UNCONFIRMED_HEADER: Final = "orca-unconfirmed"
"""In the response to an upload, it says why no standby has the files yet."""


class ReplicaPathKind(enum.Enum):
    """What is at a path. Anything that is not a directory or symbolic link counts as a file."""

    MISSING = "missing"
    FILE = "file"
    DIRECTORY = "directory"
    SYMLINK = "symlink"


class ReplicaPath(msgspec.Struct, frozen=True, kw_only=True):
    """What is at a path in a replica. `link_target` is the absolute path that a symbolic link resolves to."""

    kind: ReplicaPathKind
    link_target: str = ""


class Placement(msgspec.Struct, frozen=True):
    """The source becomes `name` in `directory`. Without a name, its contents go into `directory` itself."""

    directory: str
    name: str
