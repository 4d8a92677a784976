"""Listen and advertise addresses of this node."""

import socket
from ipaddress import ip_address
from typing import Final

import msgspec
import psutil

from orca.config import NodeConfig

CONTAINER_INTERFACES: Final = ("docker", "br-", "veth", "podman", "orca")


def with_addresses(config: NodeConfig, *, reached_by: str = "") -> NodeConfig:
    """Return `config` with the listen and advertise addresses for gossip and the mesh filled in.

    `reached_by` is the local address of an earlier connection to a peer, if any. The fallbacks are the address of the
    default route, then that of another interface, then 127.0.0.1.
    """
    host = config.gossip.host or config.listen
    advertise = config.gossip.advertise or config.advertise
    if not advertise:
        advertise = reached_by or outgoing_address() if ip_address(host).is_unspecified else host
    gossip = msgspec.structs.replace(config.gossip, host=host, advertise=advertise)
    return msgspec.structs.replace(config, gossip=gossip)


def control_ports(config: NodeConfig) -> frozenset[int]:
    """Return the configured ports of the API, the mesh, gossip and Serf's RPC, which Wasm guests must never reach."""
    gossip = config.gossip
    ports = {config.api_port, config.mesh_port, gossip.port, gossip.rpc.port, gossip.agent.port}
    return frozenset(port + offset for port in ports if port for offset in (0, config.port_offset))


def api_names(config: NodeConfig) -> tuple[str, ...]:
    """Return the names and addresses at which clients may reach the API over TLS; none without TLS."""
    if not config.has_api_tls:
        return ()
    hostname, advertise = socket.gethostname(), with_addresses(config).gossip.advertise
    names = ["localhost", "127.0.0.1", "::1", config.api_host, advertise, config.name or hostname, hostname]
    names += config.api.names
    if config.api_host in {"", "0.0.0.0", "::"}:  # noqa: S104 - only compared
        for interface, found in sorted(psutil.net_if_addrs().items()):
            if interface != "lo" and not interface.startswith(CONTAINER_INTERFACES):
                addresses = (one.address for one in found if one.family in {socket.AF_INET, socket.AF_INET6})
                names += (one for one in addresses if not ip_address(one).is_link_local)
    return tuple(names)


def routed_address() -> str:
    """Return the local address of the default route; empty if there is none."""
    for family, far in ((socket.AF_INET, "192.0.2.1"), (socket.AF_INET6, "2001:db8::1")):
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect((far, 9))  # sends nothing: the kernel only looks up the route
                return str(probe.getsockname()[0])
        except OSError:
            continue
    return ""


def outgoing_address() -> str:
    """Return the local address that peers are most likely to reach."""
    if routed := routed_address():
        return routed
    # Without a default route. `lo` also has the node's DNS address, and a link that is down may be about to come up.
    up = {name for name, link in psutil.net_if_stats().items() if link.isup}
    addresses = [
        (interface, one.address)
        for interface, found in psutil.net_if_addrs().items()
        for one in found
        if interface != "lo" and one.family is socket.AF_INET and not ip_address(one.address).is_loopback
    ]
    addresses.sort(key=lambda one: (one[0].startswith(CONTAINER_INTERFACES), one[0] not in up))
    return addresses[0][1] if addresses else "127.0.0.1"


def join_host_port(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_host_port(text: str, default_port: int = 0) -> tuple[str, int] | None:
    """Split `host:port`, `[v6]:port` or a bare host; return None if `text` is none of these."""
    if text.startswith("["):
        host, _, rest = text[1:].partition("]")
        port = rest.removeprefix(":") if rest else str(default_port)
    elif text.count(":") == 1:
        host, _, port = text.partition(":")
    else:
        host, port = text, str(default_port)
    if not host or not port.isdecimal() or int(port) > 65535:
        return None
    return host, int(port)
