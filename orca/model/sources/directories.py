"""The directories that a project mounts by a relative path. `node.app_data.volumes.project_directories` finds them."""

from typing import Annotated, Final

import msgspec

from orca.model.ids import BlobDigest, ServiceId

ROOT_SUFFIX: Final = "-projects"
"""New directories are beside the node's data directory, under its name with this suffix, so they outlast the node."""
GIT_PLACEHOLDERS: Final = frozenset({".gitkeep", ".keep", ".gitignore"})
"""Files that are there only so that git keeps their directory."""
NO_FILES: Final = "none"
"""The digest of a seed that has no files to lose."""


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


class SentBlob(msgspec.Struct, frozen=True, kw_only=True):
    """The `blob` with the tracked files of a mount, and its encoded `manifest`."""

    blob: BlobDigest
    manifest: bytes


class ProjectDirectory(msgspec.Struct, frozen=True, kw_only=True):
    """The host `path` of a directory. One that `is_new` is yet to be created, and `is_mounted` means that it is in use.

    `is_local` means that it is the client's own. `seed` is the digest of the files that it started with, if known.
    `sent` has the tracked files that it got last, for each path in it that is mounted.

    It `is_data` if the project has a volume there. Of the deployed mounts, one `is_shipped` or `has_bundle` label,
    and if all of those are read-only, it `is_live`. `inodes` are the numbers that the path has on the nodes.
    """

    path: str
    is_new: bool = False
    is_mounted: bool = False
    is_local: bool = False
    seed: str = ""
    sent: dict[str, SentBlob] = {}
    is_data: bool = False
    is_shipped: bool = False
    has_bundle: bool = False
    is_live: bool = False
    inodes: tuple[int, ...] = ()


class DirectoriesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The directories in the order of the request. A preview has volumes in their place.

    A cluster `allows_host_files` if all of its nodes know bundle labels, and the caller may mount host paths.
    `updates_files` is always true; the CLI of 0.7.0 sends no tracked files without it.
    """

    directories: tuple[ProjectDirectory, ...]
    is_preview: bool = False
    updates_files: bool = True
    allows_host_files: bool = False


class Permissions(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The owner and mode of a directory. On the client, they are deliberate unless a plain `mkdir` gives them."""

    uid: int
    gid: int
    mode: int
    is_deliberate: bool = False


class Checkout(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What the node compares with a directory before a deploy. `name` is its relative path, for messages.

    `manifests` are those of the blobs that the specs name for it, because a plan has no blobs. If it `equals_seed`,
    the tracked files are those that the directory started with. `permissions` are by the path in the directory.
    """

    name: Annotated[str, msgspec.Meta(max_length=4096)]
    manifests: dict[BlobDigest, bytes] = {}
    equals_seed: bool = False
    permissions: Annotated[dict[str, Permissions], msgspec.Meta(max_length=100)] = {}


class Seed(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """What the client has for a directory. Only a new one gets a `digest`, and starts with the files of `archive`.

    That is a tar file with one top-level entry; a plan has none. `digest` covers the files that later deploys do not
    update, and is the same for equal files, whoever has checked them out.
    """

    digest: Annotated[str, msgspec.Meta(max_length=100)] = ""
    archive: BlobDigest | None = None
    checkout: Checkout | None = None
