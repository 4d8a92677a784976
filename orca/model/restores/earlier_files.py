"""The files that a volume had at an earlier time, as the API shows them."""

from typing import Annotated, Final

import msgspec

from orca.model.replicas.paths import ReplicaPathKind
from orca.model.units import WallMs

CHILDREN_MAX: Final = 100_000
"""A listing names this many entries of a directory."""


class FileQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A path in one of a project's volumes."""

    name: Annotated[str, msgspec.Meta(pattern=r"^\w[\w.-]*$", max_length=300, description="A service or a volume")]
    path: Annotated[
        str,
        msgspec.Meta(pattern=r"^/[^\x00]*$", max_length=4096, description="Absolute path in that service or volume"),
    ]
    slot: Annotated[int, msgspec.Meta(ge=0, le=10**6, description="The replica, counted from 0")] = 0
    is_volume: Annotated[bool, msgspec.Meta(description="`name` is a volume, even if a service has that name")] = False


class VersionQuery(FileQuery, frozen=True, kw_only=True):
    """A path in one snapshot or backup."""

    version: Annotated[
        str,
        msgspec.Meta(pattern=r"^(snapshot(-\d{1,18}){2,3}|part-\w{1,64})$", description="The `id` of a version"),
    ]


class DownloadQuery(VersionQuery, frozen=True, kw_only=True):
    """A path to download."""

    raw: Annotated[bool, msgspec.Meta(description="Send the content of a regular file instead of an archive")] = False


class FileEntry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A file, a directory or a symbolic link. Only a file has a size."""

    name: str
    kind: ReplicaPathKind
    size_bytes: int = 0
    modified_ms: WallMs = WallMs(0)
    link_target: str = ""


class Version(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A snapshot or a `backup` with the data that a volume had from `at_ms` to `until_ms`.

    `entry` is what it has at the path. It is null for a backup that has not been read.
    """

    id: str
    at_ms: WallMs
    until_ms: WallMs
    backup: str = ""
    entry: FileEntry | None = None


class VersionsReply(msgspec.Struct, frozen=True, kw_only=True):
    """The versions of `volume`, newest first. `other_volumes` are the mount points below the path, which they lack."""

    volume: str
    versions: tuple[Version, ...] = ()
    other_volumes: tuple[str, ...] = ()


class Listing(msgspec.Struct, frozen=True, kw_only=True):
    """What a version has at a path. A directory has `children`, sorted by name, and `unlisted` more of them."""

    entry: FileEntry
    children: tuple[FileEntry, ...] = ()
    unlisted: int = 0
