"""A cluster's domain as the address of the client: its port, and its changing addresses."""

import socket
import ssl
from functools import partial

import pytest
import trio

from orca.client import https_port, parse_address
from orca.errors import UnauthorizedError
from orca.http import Response, error_response, serve_http
from tests.support.certificates import TestAuthority

NAME = "orca.example.test"


@pytest.fixture
def addresses(monkeypatch):
    """The addresses to which `NAME` resolves."""
    found = ["127.0.0.1"]
    resolve = socket.getaddrinfo

    def with_name(host, *arguments):
        hosts = found if host in (NAME, NAME.encode()) else [host]
        return [answer for address in hosts for answer in resolve(address, *arguments)]

    monkeypatch.setattr(socket, "getaddrinfo", with_name)
    return found


@pytest.mark.usefixtures("addresses")
@pytest.mark.parametrize("is_orca", [True, False])
async def test_address_without_a_port_keeps_the_api_port_unless_orca_serves_https(tmp_path, monkeypatch, is_orca):
    async def respond(request):
        assert request.header("authorization") is None
        return error_response(UnauthorizedError("no token")) if is_orca else Response(status=401, body=b"an app")

    authority = TestAuthority()
    (tmp_path / "chain.pem").write_bytes(authority.chain(NAME))
    (tmp_path / "ca.pem").write_bytes(authority.pem)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(tmp_path / "chain.pem")

    async with trio.open_nursery() as nursery:
        listeners = await trio.open_ssl_over_tcp_listeners(0, tls, host="127.0.0.1", https_compatible=True)
        await nursery.start(trio.serve_listeners, partial(serve_http, handler=respond), listeners)
        port = listeners[0].transport_listener.socket.getsockname()[1]
        monkeypatch.setattr(https_port, "HTTPS_PORT", port)

        resolve = partial(https_port.resolve_address, ca_file=str(tmp_path / "ca.pem"))
        address = await trio.to_thread.run_sync(resolve, f"https://{NAME}")
        nursery.cancel_scope.cancel()

    assert address.port == (port if is_orca else 6880)
    assert {resolve(text).port for text in (f"https://{NAME}:6880", "https://127.0.0.1", NAME)} == {6880}


async def test_connections_stay_with_one_node_of_a_domain_until_it_is_gone(addresses):
    first = socket.create_server(("127.0.0.1", 0))
    port = first.getsockname()[1]

    async def reached():
        async with await parse_address(f"https://{NAME}:{port}").connector()() as stream:
            return stream.socket.getpeername()[0]

    with first, socket.create_server(("127.0.0.2", port)):
        assert await reached() == "127.0.0.1"
        addresses.insert(0, "127.0.0.2")
        assert await reached() == "127.0.0.1"

        first.close()
        with pytest.raises(OSError, match="connect"):
            await reached()
        assert await reached() == "127.0.0.2"
