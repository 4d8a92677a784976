"""A reload lets open connections finish while the new daemon serves new ones."""

import http.client
import os
import signal
import socket
import ssl
from contextlib import ExitStack, closing, suppress

import psutil
import pytest

from tests.support.daemon import Node, running_node
from tests.support.images import docker, ensure_image
from tests.support.ports import free_port
from tests.support.service_files import container
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]
SETTLE_S = 60.0
SERVER = r"""cat > /tmp/serve <<'END'
read -r method path version
while read -r name value && [ -n "$value" ]; do :; done
case $path in
*/chat)
  printf 'HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n'
  exec cat ;;
*/download)
  printf 'HTTP/1.1 200 OK\r\nContent-Length: 3000005\r\n\r\nfirst'
  until [ -e /tmp/go ]; do sleep 0.2; done
  head -c 3000000 /dev/zero ;;
*) printf 'HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n' ;;
esac
END
exec busybox nc -ll -p 8080 -e sh /tmp/serve"""
"""Echoes after an upgrade, and finishes a download once `/tmp/go` exists."""


def upgraded(port: int) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", port), SETTLE_S)
    connection.sendall(
        b"GET /web/chat HTTP/1.1\r\nHost: localhost\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    )
    assert connection.recv(4096).startswith(b"HTTP/1.1 101")
    return connection


def reload(node: Node) -> list[psutil.Process]:
    """Reload, wait until the new daemon serves requests, and return the children that ran meanwhile."""
    daemon = psutil.Process(node.pid)
    os.kill(node.pid, signal.SIGUSR2)
    until(lambda: "finishing open connections" in node.log, "the old daemon forks", SETTLE_S)
    children = daemon.children()
    until(lambda: node.answers() and "has been adopted" in node.log, "a new daemon runs", SETTLE_S)
    until(lambda: node.through_proxy("/web/").status == 204, "it serves new connections", SETTLE_S)
    return children


@pytest.mark.parametrize("workers", os.environ.get("ORCA_RELOAD_WORKERS", "1").split())
def test_open_connections_finish_after_a_reload(workers: str) -> None:
    ensure_image()
    https, tcp = free_port(), free_port()
    config = f"[proxy]\nstop_timeout_s = 0\nworkers = {workers}\n"
    with running_node("--https", str(https), config=config, port_offset=0) as node, ExitStack() as stack:
        service = container(command=SERVER, more=f'[service.ingress]\ntcp = ["{tcp}:8080"]')
        node.cli("deploy", node.file("web.toml", service)).good()
        until(lambda: node.through_proxy("/web/").status == 204, "it serves", SETTLE_S)
        chats = [stack.enter_context(upgraded(port)) for port in (node.ingress, tcp)]
        context = ssl._create_unverified_context()
        client = stack.enter_context(
            closing(http.client.HTTPSConnection("localhost", https, timeout=SETTLE_S, context=context))
        )
        client.request("GET", "/web/download")
        download = stack.enter_context(client.getresponse())
        assert download.read(5) == b"first"
        old = psutil.Process(node.pid).children()

        old += [one for one in reload(node) if f"pid={one.pid} " in node.log]
        for process in old:
            with suppress(psutil.NoSuchProcess):  # a worker without clients
                kept = [one for one in process.net_connections() if not one.raddr]
                assert kept == [], "it would block the next daemon's port"
        for chat in chats:
            chat.sendall(b"still here")
            assert chat.recv(4096) == b"still here"
            chat.close()
        docker("exec", *node.containers(), "sh", "-c", ": > /tmp/go")
        assert download.read() == bytes(3_000_000)
        assert old
        until(lambda: not any(one.is_running() for one in old), "the old processes exit and are reaped", SETTLE_S)
        assert node.stop() == 0
        assert "Traceback" not in node.log


def test_connections_are_closed_at_the_reload_timeout() -> None:
    ensure_image()
    with running_node(config="[proxy]\nstop_timeout_s = 0\nreload_timeout_s = 0.5\n") as node:
        node.cli("deploy", node.file("web.toml", container(command=SERVER))).good()
        with upgraded(node.ingress) as chat:
            reload(node)
            with pytest.raises(ConnectionResetError):
                chat.recv(1)
        assert "outlasted proxy.reload_timeout_s" in node.log
