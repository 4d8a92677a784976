"""What a guest starts with."""

from collections.abc import Mapping
from typing import Final

import msgspec

from orca.host.safe_paths import Directory

MEMORY_BYTES_DEFAULT: Final = 256 * 2**20
"""The default memory limit; one is always needed, because guests share the node's process."""


class Mount(msgspec.Struct, frozen=True, kw_only=True):
    """A host directory that the guest sees at `target`. It is opened once, for all instances of a replica."""

    directory: Directory
    target: str
    is_read_only: bool = False


class Setup(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's arguments, environment, input, mounts and memory limit."""

    args: tuple[str, ...]
    env: Mapping[str, str]
    stdin: bytes = b""
    mounts: tuple[Mount, ...] = ()
    memory_bytes_max: int = MEMORY_BYTES_DEFAULT
    descriptors: tuple[int, ...] = ()
    """The pipes that are stdin, stdout and stderr, if a client is attached."""
