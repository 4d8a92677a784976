"""The format of a config bundle: a file or directory that is shipped with a revision.

A bundle is a MessagePack list of entries, parents first. It has no timestamps, so equal files give an equal digest.
"""

import enum
from typing import Annotated, Final

import msgspec

BUNDLE_BYTES_MAX: Final = 16 * 2**20
BUNDLE_ENTRIES_MAX: Final = 4096
_Id = Annotated[int, msgspec.Meta(ge=0, lt=2**32 - 1)]


class EntryKind(enum.Enum):
    """The file types that a bundle can hold."""

    FILE = "file"
    DIRECTORY = "directory"
    SYMLINK = "symlink"


class BundleEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One file. `path` is its components below the root; the `content` of a symlink is its target."""

    path: tuple[bytes, ...]
    kind: EntryKind
    mode: Annotated[int, msgspec.Meta(ge=0, le=0o777)]
    owner: tuple[_Id, _Id] | None = None
    content: bytes = b""


def encode_bundle(entries: list[BundleEntry]) -> bytes:
    """Serialize `entries`."""
    return msgspec.msgpack.encode(entries)


def decode_bundle(bundle: bytes) -> list[BundleEntry]:
    """Parse an untrusted bundle. Raises ValueError unless every entry stays inside its root."""
    try:
        entries = msgspec.msgpack.decode(bundle, type=list[BundleEntry])
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(str(error)) from error
    if not 0 < len(entries) <= BUNDLE_ENTRIES_MAX:
        raise ValueError(f"a bundle has 1 to {BUNDLE_ENTRIES_MAX} entries")
    root, *rest = entries
    if root.path or root.kind is EntryKind.SYMLINK:
        raise ValueError("a bundle starts with its root file or directory")
    seen: dict[tuple[bytes, ...], EntryKind] = {(): root.kind}
    for entry in rest:
        is_new = entry.path not in seen and seen.get(entry.path[:-1]) is EntryKind.DIRECTORY
        if not is_new or entry.path[-1] in {b"", b".", b".."} or b"/" in entry.path[-1]:
            raise ValueError(f"{b'/'.join(entry.path)[:200]!r} is not a new name in a directory of the bundle")
        seen[entry.path] = entry.kind
    return entries
