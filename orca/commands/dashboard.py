"""Find a node's dashboard, and relay a browser's connections to a node whose certificate it cannot verify."""

import contextlib
import ssl
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import trio

from orca.client import Credentials, NodeClient
from orca.client.node_discovery import NodeAddress, parse_address
from orca.client.responses import reason_of, unreachable
from orca.client.tls import HANDSHAKE_S, tls_connector
from orca.errors import AddressInUseError, NotAvailableError
from orca.host.host_trust import client_context
from orca.http import Connect
from orca.model.access.sessions import RELAY_ALPN, RELAY_HEADER


class Dashboard(NamedTuple):
    """The URL of a node's API. `connect` opens a verified connection, and is set if a browser cannot do that."""

    url: str
    connect: Connect | None = None


async def find_dashboard(client: NodeClient, address: NodeAddress, credentials: Credentials) -> Dashboard:
    """Return how a browser on this host reaches the node at `address`.

    A relayed connection must not have the rights of the socket's owner, or every local user would get them.
    """
    if address.ssh is not None:
        await _check_relay_support(address)
        return Dashboard(str(address), partial(_connect_without_rights, address))
    if not address.socket_path:
        has_cluster_certificate = address.is_tls and bool(credentials.ca_file)
        if has_cluster_certificate and (await client.about_domains.dashboard()).domain == address.host:
            return Dashboard(str(address))  # the ingress routes by name, so a local port would not reach it
        return Dashboard(
            str(address), _relay_connector(address, credentials.tls()) if has_cluster_certificate else None
        )
    url = (await client.node()).api
    if not url:
        raise NotAvailableError("this node's API has no TCP port", hint="start it with --api 127.0.0.1:6880")
    tcp = parse_address(url)
    if not tcp.is_tls:
        return Dashboard(url)
    authorities = (await client.authorities()).authorities
    context = client_context(cadata="\n".join(one.certificate for one in authorities))
    context.check_hostname = False  # only nodes have certificates from this CA
    return Dashboard(url, _relay_connector(tcp, context))


async def _check_relay_support(address: NodeAddress) -> None:
    try:
        await (await _connect_without_rights(address)).aclose()
    except OSError as error:
        raise unreachable(address, reason_of(error)) from error


async def _connect_without_rights(address: NodeAddress) -> trio.abc.Stream:
    """Open a connection on which the node has shown that it requires credentials. Raises OSError."""
    stream = await address.connector()()
    try:
        head = b""
        with trio.move_on_after(HANDSHAKE_S), contextlib.suppress(trio.BrokenResourceError):
            await stream.send_all(f"HEAD /v1/node HTTP/1.1\r\nhost: localhost\r\n{RELAY_HEADER}: 1\r\n\r\n".encode())
            while not head.endswith(b"\r\n\r\n") and (chunk := await stream.receive_some()):
                head += chunk
        if not head.startswith(b"HTTP/1.1 401 "):
            raise ConnectionError("it does not require credentials on a relayed connection" if head else "no response")
    except BaseException:
        await trio.aclose_forcefully(stream)
        raise
    return stream


def _relay_connector(address: NodeAddress, context: ssl.SSLContext) -> Connect:
    context.set_alpn_protocols([RELAY_ALPN, "http/1.1"])
    return tls_connector(address.connector(), context, address.host)


async def listen_locally(port: int) -> trio.SocketListener:
    """Listen on `port` of the loopback address; 0 selects a free one. Raises AddressInUseError."""
    try:
        (listener,) = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise AddressInUseError(
            f"cannot listen on local port {port}: {error.strerror or error}", hint="choose another one with --port"
        ) from error
    return listener


async def relay(listener: trio.SocketListener, connect: Connect, warn: Callable[[str], None]) -> None:
    """Relay connections until cancelled. No credentials are added, so the port grants no access by itself."""
    is_failing = False

    async def serve(browser: trio.SocketStream) -> None:
        nonlocal is_failing
        try:
            node = await connect()
        except OSError as error:
            if not is_failing:  # the page retries every few seconds
                warn(f"cannot reach the node: {error}")
            is_failing = True
            return
        is_failing = False
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_copy, browser, node, nursery.cancel_scope)
                nursery.start_soon(_copy, node, browser, nursery.cancel_scope)
        finally:
            await trio.aclose_forcefully(node)

    await trio.serve_listeners(serve, [listener])


async def _copy(source: trio.abc.Stream, target: trio.abc.Stream, both: trio.CancelScope) -> None:
    with contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        async for chunk in source:
            await target.send_all(chunk)
    both.cancel()
