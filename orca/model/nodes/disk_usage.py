"""What uses a node's disk, as the API shows it."""

import enum

import msgspec


class UsageKind(enum.Enum):
    """A kind of data on a node."""

    POOL_RESERVE = "pool reserve"
    VOLUME = "volume"
    STANDBY = "standby copy"
    HISTORY = "history"
    SET_ASIDE = "set aside"
    OWN_FILES = "container files"
    IMAGES = "images"
    BUILD_CACHE = "build cache"
    LOGS = "logs"
    NODE = "node data"


class Usage(msgspec.Struct, frozen=True, kw_only=True):
    """Some data on a node. `size_bytes` is null if it could not be measured. `to_free` says how to get the space."""

    kind: UsageKind
    name: str = ""
    size_bytes: int | None
    to_free: str = ""


class DiskView(msgspec.Struct, frozen=True, kw_only=True):
    """Disk space of a directory where the node stores data."""

    path: str
    free_bytes: int
    total_bytes: int


class DiskReply(msgspec.Struct, frozen=True, kw_only=True):
    """The `usage` of the node `name`, largest first, and the disk that has its data directory `path`.

    `engine_disks` are the other disks on which Docker or containerd keep images, containers and volumes.
    """

    name: str
    path: str
    total_bytes: int
    free_bytes: int
    usage: tuple[Usage, ...]
    engine_disks: tuple[DiskView, ...] = ()
