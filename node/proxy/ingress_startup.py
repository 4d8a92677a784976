"""Open the ingress ports, with fallbacks, and create the proxy that serves them."""

import os
from collections.abc import Collection
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import trio

from node.proxy.server import ProxyServer
from node.proxy.setup import make_single_proxy
from node.proxy.transport.listening_sockets import ANY_IPV4, ANY_IPV6, open_listeners, report_no_ipv6
from node.proxy.transport.socket_handoff import socket_handoff
from node.proxy.transport.udp_port import DatagramPort, open_datagram_ports
from orca.config import HTTP_FALLBACK_PORT, HTTPS_FALLBACK_PORT, HTTPS_PORT, NodeConfig
from orca.errors import AddressInUseError
from orca.model.ingress.published_ports import WEB_PORTS
from orca.model.services.views import IngressView
from orca.timing.clock_rng_ids import Clock, Rng

PORT_MAX: Final = 65_535
_FALLBACKS: Final = {"http": HTTP_FALLBACK_PORT, "https": HTTPS_FALLBACK_PORT}


class IngressPort(NamedTuple):
    """The listeners of one ingress port, and its description for the API."""

    listeners: list[trio.SocketListener]
    view: IngressView


class IngressListeners(NamedTuple):
    """The open ports of the ingress. `tls_problem` says why it has none for HTTPS."""

    by_scheme: dict[str, IngressPort]
    tls_problem: str = ""

    @property
    def listeners(self) -> list[trio.SocketListener]:
        """The plaintext listeners."""
        return self.by_scheme["http"].listeners if "http" in self.by_scheme else []

    @property
    def tls_listeners(self) -> list[trio.SocketListener]:
        """The TLS listeners."""
        return self.by_scheme["https"].listeners if "https" in self.by_scheme else []

    @property
    def views(self) -> tuple[IngressView, ...]:
        """The descriptions for the API."""
        views = [opened.view for opened in self.by_scheme.values()]
        if self.tls_problem:
            notes = filter(None, (views[0].note, f"HTTPS is unavailable: {self.tls_problem}"))
            views[0] = msgspec.structs.replace(views[0], note="; ".join(notes))
        return tuple(views)


def default_ports(config: NodeConfig) -> dict[int, str]:
    """Return the scheme of each port that has a fallback: 80 and 443, unless the settings name others."""
    configured = {"http": config.http_port, "https": config.https_port if config.proxy.tls else None}
    return {port: scheme for scheme, port in WEB_PORTS.items() if configured[scheme] == port}


def inherits_fallback(config: NodeConfig, scheme: str) -> bool:
    """Return whether the daemon that this one replaces listened on the fallback port instead of the default."""
    inherited = socket_handoff().unclaimed
    has_default = inherited(WEB_PORTS[scheme] + config.port_offset)
    return bool(inherited(_FALLBACKS[scheme] + config.port_offset)) and not has_default


async def open_ingress(config: NodeConfig, left: Collection[str] = ()) -> IngressListeners:
    """Open the configured ports, using fallback ports if 80 or 443 is unavailable or its scheme is among `left`.

    Raises AddressInUseError, except when the default HTTPS ports are unavailable: HTTPS is then disabled and the
    description gives the reason.
    """
    plain = await _open(config, "http", config.http_port, left)
    if not config.proxy.tls:
        return IngressListeners({"http": plain})
    try:
        return IngressListeners({"http": plain, "https": await _open(config, "https", config.https_port, left)})
    except AddressInUseError as error:
        if config.https_port != HTTPS_PORT:
            for listener in plain.listeners:
                listener.socket.close()
            raise
        return IngressListeners({"http": plain}, error.message)


async def open_scheme(config: NodeConfig, scheme: str, *, is_left: bool) -> IngressPort:
    """Open the default port of `scheme`, or its fallback if that `is_left` to others. Raises AddressInUseError."""
    wanted = WEB_PORTS[scheme] + config.port_offset
    port = _FALLBACKS[scheme] + config.port_offset if is_left else wanted
    return await _listen(config, scheme, wanted, port)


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


async def _open(config: NodeConfig, scheme: str, chosen: int, left: Collection[str]) -> IngressPort:
    wanted = chosen and chosen + config.port_offset
    if chosen != WEB_PORTS[scheme]:
        return await _listen(config, scheme, wanted, wanted)

    # A socket unit on the port is the user's decision.
    has_socket_unit = socket_handoff().unclaimed(wanted) and not socket_handoff().is_reload
    if scheme in left and not has_socket_unit:
        return await open_scheme(config, scheme, is_left=True)
    return await _listen(config, scheme, wanted, wanted, _FALLBACKS[scheme] + config.port_offset)


async def _listen(config: NodeConfig, scheme: str, wanted: int, first: int, fallback: int | None = None) -> IngressPort:
    listeners, port = await open_listeners(config.http_host, first, fallback)
    note = "" if port == wanted or not wanted else f"port {wanted} is unavailable; using {port} instead"
    return IngressPort(listeners, IngressView(host=config.http_host, port=port, note=note, scheme=scheme))
