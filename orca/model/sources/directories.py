"""The directories that a project mounts by a relative path. `node.app_data.volumes.project_directories` finds them."""

from typing import Annotated, Final

import msgspec

from orca.model.ids import BlobDigest, ServiceId

ROOT_SUFFIX: Final = "-projects"
"""New directories are beside the node's data directory, under its name with this suffix, so they outlast the node."""
GIT_PLACEHOLDERS: Final = frozenset({".gitkeep", ".keep", ".gitignore"})
"""Files that are there only so that git keeps their directory."""


class DirectoryMount(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A service's mount of a directory, or of the path `below` it."""

    service: ServiceId
    target: str
    below: str = ""


class RelativeDirectory(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A directory or file that is mounted by the `relative` path. `local` is the client's own absolute path to it."""

    relative: str
    mounts: tuple[DirectoryMount, ...]
    local: str = ""


class DirectoriesRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Asks where a project has its directories. A node that has one of the `service_files` has the checkout itself."""

    directories: Annotated[tuple[RelativeDirectory, ...], msgspec.Meta(max_length=10_000)]
    service_files: Annotated[tuple[str, ...], msgspec.Meta(max_length=1_000)] = ()


class ProjectDirectory(msgspec.Struct, frozen=True, kw_only=True):
    """The host `path` of a directory. One that `is_new` is yet to be created, and `is_mounted` means that it is in use.

    `is_local` means that it is the client's own. `seed` is the digest of the files that it started with, if known.
    """

    path: str
    is_new: bool = False
    is_mounted: bool = False
    is_local: bool = False
    seed: str = ""


class DirectoriesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The directories in the order of the request. A preview has volumes in their place."""

    directories: tuple[ProjectDirectory, ...]
    is_preview: bool = False


class Seed(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The files with which a new directory starts. `archive` is a tar file with one top-level entry; a plan has none.

    `digest` is the same for equal files, whoever has checked them out.
    """

    digest: Annotated[str, msgspec.Meta(max_length=100)]
    archive: BlobDigest | None = None
