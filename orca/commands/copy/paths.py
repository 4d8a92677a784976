"""The arguments of `orca cp`, and where they put the source. No I/O."""

import posixpath

from orca.errors import InvalidRequestError, NotFoundError
from orca.model.replicas.paths import Placement, ReplicaPathKind


def split_location(text: str) -> tuple[str, str]:
    """Split `web:/path` into the replica and an absolute path. A local path has an empty replica."""
    name, colon, path = text.partition(":")
    if not colon or not name or text.startswith(("/", ".", "~")):
        return "", text
    if not path:
        raise InvalidRequestError(f"missing path after {text!r}", hint=f"use {name}:/PATH")
    return name, "/" + path.lstrip("/")


def names_directory(path: str) -> bool:
    """Return whether `path` can only be a directory, because of how it ends."""
    return posixpath.basename(path) in {"", ".", ".."}


def place(
    source: str, source_kind: ReplicaPathKind, destination: str, resolved: str, kind: ReplicaPathKind
) -> Placement:
    """Decide where `source` goes. `resolved` is `destination` as an absolute path without a final link, of `kind`.

    Raises NotFoundError or InvalidRequestError.
    """
    is_directory = source_kind is ReplicaPathKind.DIRECTORY
    if source_kind is ReplicaPathKind.MISSING:
        raise NotFoundError(f"cannot copy {source}: no such file or directory")
    if names_directory(source) and not is_directory:
        raise InvalidRequestError(f"cannot copy {source}: not a directory")
    if kind is ReplicaPathKind.DIRECTORY:
        name = posixpath.basename(source.rstrip("/"))
        return Placement(resolved, "" if name in {".", ".."} else name)
    if kind is not ReplicaPathKind.MISSING and (is_directory or names_directory(destination)):
        raise InvalidRequestError(f"cannot copy {source} to {destination}: the destination is not a directory")
    if not is_directory and names_directory(destination):
        raise NotFoundError(f"cannot copy to {destination}: no such directory", hint="create it first")
    return Placement(*posixpath.split(resolved))
