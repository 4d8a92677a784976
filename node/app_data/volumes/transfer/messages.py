"""The requests that the target of a transfer sends to its source on one mesh stream, and their responses."""

import enum
from typing import Final

import msgspec

from node.mesh.message_decoder import reader
from orca.model.units import WallMs


class Storage(enum.Enum):
    """What holds a volume's files. A Docker and a Wasm volume of one name are separate directories."""

    BIND = "bind"
    DOCKER = "docker"
    WASM = "wasm"


class _Message(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    pass


class Part(msgspec.Struct, frozen=True, kw_only=True):
    """A directory to copy, or a bind-mounted `file`. `identity` tells it from any other."""

    volume: str
    storage: Storage
    file: str = ""
    identity: str = ""


class Open(_Message, frozen=True, kw_only=True):
    """The first request. Responds with `Opened`."""

    transfer: str
    rsync_version: tuple[int, ...]


class Opened(_Message, frozen=True, kw_only=True):
    """What there is to copy. Later requests refer to a part by its index.

    `identified` are the volumes that the source has recognized by their fingerprint.
    """

    parts: tuple[Part, ...]
    sizes_bytes: tuple[int, ...]
    identified: tuple[str, ...] = ()
    rsync_version: tuple[int, ...]


class Flush(_Message, frozen=True):
    """Write the volumes to disk. Responds with `Done`; every later write gets a change time of at least `at_ms`."""


class ListChanged(_Message, frozen=True, kw_only=True):
    """Stream the NUL-terminated names of the files that may have changed, then an empty frame, then `Done`."""

    part: int
    since_ms: WallMs


class Rsync(_Message, frozen=True, kw_only=True):
    """Connect the stream to an rsync daemon until both sides have sent an empty frame."""

    part: int


class Freeze(_Message, frozen=True):
    """Responds with `Done` once nothing writes to the volumes. They have everything written before `at_ms`."""


class Thaw(_Message, frozen=True):
    """Ends a `Freeze`. Responds with `Done` only if nothing could write meanwhile."""


class Done(_Message, frozen=True, kw_only=True):
    """A response, with a time on the source's clock. After a `Flush`, `sparse_parts` are those with sparse files."""

    at_ms: WallMs
    is_complete: bool = True
    sparse_parts: tuple[int, ...] = ()


type Request = Open | Flush | ListChanged | Rsync | Freeze | Thaw
read_request: Final = reader(msgspec.msgpack.Decoder(Request), "volume transfer request")
read_opened: Final = reader(msgspec.msgpack.Decoder(Opened), "volume transfer response")
read_done: Final = reader(msgspec.msgpack.Decoder(Done), "volume transfer response")
