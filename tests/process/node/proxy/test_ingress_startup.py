"""Port selection when the ingress's preferred ports are in use."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

import pytest

from node.proxy.ingress_startup import IngressListeners, open_ingress
from orca.cli.demos.ports import PORTS
from orca.config import HTTPS_FALLBACK_PORT, HTTPS_PORT, NodeConfig, ProxySection
from orca.errors import AddressInUseError
from tests.support.ports import free_port


@contextmanager
def taken(*ports: int) -> Iterator[None]:
    with ExitStack() as stack:
        for port in ports:
            stack.enter_context(socket.create_server(("127.0.0.1", port)))
        yield


def far_offset() -> int:
    """Return an offset that moves both 443 and 8443 to reserved ports."""
    gap = HTTPS_FALLBACK_PORT - HTTPS_PORT
    while True:
        wanted = free_port(ports=PORTS[:-gap])
        with suppress(AddressInUseError):
            free_port(ports=range(wanted + gap, wanted + gap + 1))
            return wanted - HTTPS_PORT


async def opened(config: NodeConfig) -> IngressListeners:
    entrance = await open_ingress(config)
    for listener in (*entrance.listeners, *entrance.tls_listeners):
        listener.socket.close()
    return entrance


async def test_both_ports_are_opened_and_described() -> None:
    entrance = await opened(NodeConfig(http_host="127.0.0.1", http_port=0, https_port=0))
    assert [(one.scheme, one.note) for one in entrance.views] == [("http", ""), ("https", "")]
    assert all(one.port for one in entrance.views)
    assert (len(entrance.listeners), len(entrance.tls_listeners)) == (1, 1)


async def test_https_falls_back_with_a_warning_and_is_off_without_either_port() -> None:
    offset = far_offset()
    config = NodeConfig(http_host="127.0.0.1", http_port=0, port_offset=offset)
    wanted, fallback = HTTPS_PORT + offset, HTTPS_FALLBACK_PORT + offset
    with taken(wanted):
        view = (await opened(config)).views[1]
        assert (view.scheme, view.port) == ("https", fallback)
        assert view.note == f"port {wanted} is unavailable; using {fallback} instead"
    with taken(wanted, fallback):
        entrance = await opened(config)
        assert [one.scheme for one in entrance.views] == ["http"]
        assert entrance.tls_listeners == []
        assert entrance.views[0].note.startswith("HTTPS is unavailable: ")
        assert f"port {wanted}" in entrance.views[0].note


async def test_unavailable_explicit_port_prevents_startup() -> None:
    chosen = free_port()
    with taken(chosen), pytest.raises(AddressInUseError, match=f"port {chosen}"):
        await open_ingress(NodeConfig(http_host="127.0.0.1", http_port=0, https_port=chosen))


async def test_tls_may_be_off() -> None:
    off = NodeConfig(http_host="127.0.0.1", http_port=0, https_port=0, proxy=ProxySection(tls=False))
    entrance = await opened(off)
    assert [one.scheme for one in entrance.views] == ["http"]
    assert entrance.tls_listeners == []
