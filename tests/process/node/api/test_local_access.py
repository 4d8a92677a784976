"""Lookups of a local connection's owner in the real kernel."""

import os
import socket
import struct

import pytest
import trio

from node.api.local_access.client_socket import Endpoint, find_socket, query_sock_diag, search_proc_net
from node.api.local_access.driver import LocalAccess
from node.api.local_access.policy import (
    UNIDENTIFIED,
    ProcessKind,
)


@pytest.fixture(
    params=[("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("127.0.0.1", "::ffff:127.0.0.1"), ("::", "127.0.0.1")], ids=str
)
def connection(request):
    """Both ends of a connection, for a listen address and the address that the client dials."""
    listen, dial = request.param
    family = socket.AF_INET6 if ":" in listen else socket.AF_INET
    try:
        listener = socket.create_server((listen, 0), family=family, dualstack_ipv6=listen == "::")
        client = socket.create_connection((dial, listener.getsockname()[1]))
    except OSError:
        pytest.skip("needs IPv6")
    with listener, client, listener.accept()[0] as accepted:
        yield client, accepted


def ends_of(accepted):
    return Endpoint.parse(*accepted.getpeername()[:2]), Endpoint.parse(*accepted.getsockname()[:2])


@pytest.mark.parametrize("find", [query_sock_diag, search_proc_net])
def test_socket_is_found_only_while_a_process_has_it_open(connection, find):
    client, accepted = connection
    ends, expected = ends_of(accepted), (os.geteuid(), os.fstat(client.fileno()).st_ino)
    assert find(*ends)[:2] == expected
    client.shutdown(socket.SHUT_WR)
    assert find(*ends)[:2] == expected
    client.close()
    assert find(*ends) is None


def test_listener_on_the_port_of_a_vanished_client_is_not_taken_for_it():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert find_socket(Endpoint.parse(*listener.getsockname()), Endpoint.parse("127.0.0.1", 1)) is None


@pytest.mark.parametrize("resets", [False, True])
async def test_node_itself_and_a_client_that_has_closed_are_denied(connection, resets):
    client, accepted = connection
    access = LocalAccess(os.getuid(), "")
    with trio.socket.from_stdlib_socket(accepted.dup()) as served:
        assert ProcessKind.NODE.value in (await access.identify(served)).denial
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        client.close()
        assert await access.identify(served) == UNIDENTIFIED
