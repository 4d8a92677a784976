"""The attachments of containers to bridge networks, and their published ports."""

import msgspec


class Attachment(msgspec.Struct, frozen=True, kw_only=True):
    """`bridge` is an interface of the host. `namespace` is the container's network namespace file, new for each run.

    The address `is_static` if the container asked for it.
    """

    bridge: str
    address: str
    namespace: str
    is_static: bool = False


class Outsider(msgspec.Struct, frozen=True, kw_only=True):
    """A running container that Orca does not manage, on `bridges`. If it `is_inside` a replica, it has its address."""

    name: str
    bridges: tuple[str, ...]
    is_inside: bool = False


class PublishedPort(msgspec.Struct, frozen=True, kw_only=True):
    """The engine may forward `host_port` to `port` of a running container at `address`."""

    protocol: str
    host_port: int
    address: str
    port: int
