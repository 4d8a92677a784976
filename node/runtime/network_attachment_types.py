"""The attachments of containers to bridge networks, and their published ports."""

import msgspec

from orca.model.ids import AllocationId, ProjectName


class Attachment(msgspec.Struct, frozen=True, kw_only=True):
    """`bridge` is an interface of the host. `namespace` is the container's network namespace file, new for each run.

    The address `is_static` if the container asked for it.
    """

    bridge: str
    address: str
    namespace: str
    is_static: bool = False


class Neighbour(msgspec.Struct, frozen=True, kw_only=True):
    """A running container, with the bridge of each of its `addresses`. It may be a replica of this node."""

    addresses: dict[str, str]
    allocation: AllocationId | None = None
    project: ProjectName | None = None


class PublishedPort(msgspec.Struct, frozen=True, kw_only=True):
    """The engine may forward `host_port` to `port` of a running container at `address`."""

    protocol: str
    host_port: int
    address: str
    port: int
