"""Open the ingress ports, with fallbacks, and create the proxy that serves them."""

import os
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import trio

from node.proxy.server import ProxyServer
from node.proxy.setup import make_single_proxy
from node.proxy.transport.listening_sockets import ANY_IPV4, ANY_IPV6, open_listeners, report_no_ipv6
from node.proxy.transport.udp_port import DatagramPort, open_datagram_ports
from orca.clock_rng_ids import Clock, Rng
from orca.config import HTTP_FALLBACK_PORT, HTTP_PORT, HTTPS_FALLBACK_PORT, HTTPS_PORT, NodeConfig
from orca.errors import AddressInUseError
from orca.model.core_api_view import IngressView

PORT_MAX: Final = 65_535
_NO_TLS: Final = "HTTPS is unavailable"


class IngressListeners(NamedTuple):
    """The plaintext and TLS listeners, and their descriptions for the API."""

    listeners: list[trio.SocketListener]
    tls_listeners: list[trio.SocketListener]
    views: tuple[IngressView, ...]


async def open_ingress(config: NodeConfig) -> IngressListeners:
    """Open the configured ports, using fallback ports if 80 or 443 is unavailable.

    Raises AddressInUseError, except when the default HTTPS ports are unavailable: HTTPS is then disabled and the
    description gives the reason.
    """
    listeners, view = await _open(config, "http", config.http_port, HTTP_PORT, HTTP_FALLBACK_PORT + config.port_offset)
    if not config.proxy.tls:
        return IngressListeners(listeners, [], (view,))
    try:
        tls_listeners, tls_view = await _open(
            config, "https", config.https_port, HTTPS_PORT, HTTPS_FALLBACK_PORT + config.port_offset
        )
    except AddressInUseError as error:
        if config.https_port != HTTPS_PORT:
            for listener in listeners:
                listener.socket.close()
            raise
        return IngressListeners(
            listeners, [], (IngressView(host=view.host, port=view.port, note=_joined(view.note, error)),)
        )
    return IngressListeners(listeners, tls_listeners, (view, tls_view))


def make_proxy(config: NodeConfig, directory: Path, clock: Clock, rng: Rng) -> ProxyServer:
    """Create the proxy for `config`; `directory` is the node's data directory. Raises InvalidConfigError."""
    workers = config.proxy.workers if isinstance(config.proxy.workers, int) else len(os.sched_getaffinity(0))
    if workers == 1:
        return make_single_proxy(config.proxy, directory, clock, rng)
    from node.proxy.workers.messages import Begin
    from node.proxy.workers.pool import MultiProcessProxy

    each = -(-config.proxy.connections_per_client // workers)
    theirs = msgspec.structs.replace(config.proxy, workers=1, connections_per_client=each, not_found_page="")
    begin = Begin(config=theirs, directory=str(directory), log_format=config.log_format)
    return make_single_proxy(
        config.proxy, directory, clock, rng, partial(MultiProcessProxy, count=workers, begin=begin)
    )


async def open_port(config: NodeConfig, port: int) -> list[trio.SocketListener]:
    """Open an additional TCP port requested by a service. Raises AddressInUseError."""
    listeners, _ = await open_listeners(config.http_host, _with_offset(config, port))
    return listeners


async def open_udp_port(config: NodeConfig, port: int) -> list[DatagramPort]:
    """Open an additional UDP port requested by a service. Raises AddressInUseError."""
    port = _with_offset(config, port)
    ports = open_datagram_ports(config.http_host, port)
    if config.http_host == ANY_IPV4:
        try:
            ports += open_datagram_ports(ANY_IPV6, port)
        except AddressInUseError as error:
            report_no_ipv6(port, error.__cause__)
    return ports


def _with_offset(config: NodeConfig, port: int) -> int:
    """Apply the node's port offset. Raises AddressInUseError if the result is out of range."""
    if port + config.port_offset > PORT_MAX:
        raise AddressInUseError(f"port_offset moves the port to {port + config.port_offset}, above {PORT_MAX}")
    return port + config.port_offset


def _joined(note: str, error: AddressInUseError) -> str:
    return "; ".join(filter(None, (note, f"{_NO_TLS}: {error.message}")))


async def _open(
    config: NodeConfig, scheme: str, chosen: int, default: int, fallback: int
) -> tuple[list[trio.SocketListener], IngressView]:
    wanted = chosen and chosen + config.port_offset
    listeners, port = await open_listeners(config.http_host, wanted, fallback if chosen == default else None)
    note = "" if port == wanted or not wanted else f"port {wanted} is unavailable; using {port} instead"
    return listeners, IngressView(host=config.http_host, port=port, note=note, scheme=scheme)
