"""Network settings of a service."""

import msgspec

BRIDGE_NAME = "com.docker.network.bridge.name"
"""The driver option that renames a bridge's interface."""


class _Value(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Part of a spec: immutable, compared by value and strictly decoded."""


class AddressPool(_Value, frozen=True):
    """A subnet of a network. Every host has its own instance of it."""

    subnet: str
    ip_range: str = ""
    gateway: str = ""
    aux_addresses: dict[str, str] = {}


class NetworkDefinition(_Value, frozen=True):
    """How a host creates a network. A network with a `name` is shared with every project that uses that name.

    An `external` one is defined elsewhere. An `internal` one has no outside access. An empty `driver` is a bridge.
    """

    name: str = ""
    external: bool = False
    internal: bool = False
    driver: str = ""
    driver_opts: dict[str, str] = {}
    enable_ipv6: bool = False
    labels: dict[str, str] = {}
    pools: tuple[AddressPool, ...] = ()
    ipam_driver: str = ""
    ipam_options: dict[str, str] = {}


class NetworkAttachment(_Value, frozen=True):
    """A service's settings in one network. `aliases` are in addition to those of the service."""

    aliases: tuple[str, ...] = ()
    ipv4_address: str = ""
    ipv6_address: str = ""
    link_local_ips: tuple[str, ...] = ()
    mac_address: str = ""
    driver_opts: dict[str, str] = {}

    @property
    def is_static(self) -> bool:
        """Whether it has an address that only one container can hold."""
        return bool(self.ipv4_address or self.ipv6_address or self.mac_address)


class NetworkOptions(_Value, frozen=True):
    """`mode` is `host`, `none`, `bridge` or `service:NAME`; a service with a mode joins no networks.

    `definitions` and `attachments` are by network and omit defaults. `links` maps names that only this service can
    resolve to the names that they stand for.
    """

    mode: str = ""
    definitions: dict[str, NetworkDefinition] = {}
    attachments: dict[str, NetworkAttachment] = {}
    links: dict[str, str] = {}


NO_NETWORK_OPTIONS = NetworkOptions()
PLAIN_NETWORK = NetworkDefinition()
PLAIN_ATTACHMENT = NetworkAttachment()
