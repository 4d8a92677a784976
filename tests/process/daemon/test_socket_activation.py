"""A node that gets its listeners from the real `systemd-socket-activate`, and the states that it reports."""

import json
import os
import shutil
import signal
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection

import psutil
import pytest

from tests.support.daemon import running_node
from tests.support.images import ensure_image
from tests.support.paths import ROOT
from tests.support.ports import free_port
from tests.support.service_files import ENVIRONMENT_WAT, container, module
from tests.support.waiting import PATIENCE_S, until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("systemd-socket-activate"), reason="needs systemd-socket-activate"),
    pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="needs IPv6"),
]


def activate(node, *addresses, variables=()):
    """Start the node by connecting to its HTTP port. A bare port is one socket on `[::]` for both families."""
    options = [f"--listen={address}" for address in (node.ingress, *addresses)]
    options += [f"--setenv={variable}" for variable in (f"PYTHONPATH={ROOT}", "ORCA_MODELS_DIR", *variables)]
    with (node.directory / "log").open("ab") as log:
        command = ["systemd-socket-activate", "--fdname=orca.socket", *options, *node.up_command()]
        node.process = subprocess.Popen(command, stdout=log, stderr=log)
    until(lambda: node.log.count("Listening on") > len(addresses), "the sockets are open")
    socket.create_connection(("127.0.0.1", node.ingress), PATIENCE_S).close()
    until(node.answers, "the node's API responds")
    node.cluster = node.get("/v1/status").json()["cluster"]


def get(host, port, path):
    with closing(HTTPConnection(host, port, timeout=PATIENCE_S)) as client:
        client.request("GET", path)
        response = client.getresponse()
        return response.status, response.read()


def test_dual_stack_sockets_serve_plain_addresses_across_a_reload(tmp_path):
    https, spare, name = free_port(), free_port(), f"orca-notify-{os.getpid()}"
    config = '[proxy]\naccess_log = "json"\nworkers = 2\n'
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager,
        running_node(config=config, needs_docker=False, start=False) as node,
    ):
        manager.bind(f"\0{name}")
        manager.settimeout(PATIENCE_S)
        node.options += ("--http", f"0.0.0.0:{node.ingress}", "--https", str(https))
        activate(node, https, spare, tmp_path / "unix.sock", variables=[f"NOTIFY_SOCKET=@{name}"])
        assert [manager.recv(4096).split(b"\n")[0] for _ in range(2)] == [b"STATUS=Starting", b"READY=1"]
        assert [one["port"] for one in node.get("/v1/node").json()["ingress"]] == [node.ingress, https]

        node.file("hello.wat", ENVIRONMENT_WAT)
        node.cli("deploy", node.file("hello.toml", module(more='[service.ingress]\nallow = ["127.0.0.0/8"]'))).good()
        until(lambda: get("127.0.0.1", node.ingress, "/hello")[0] == 200, "the allow list admits an IPv4 client")
        assert b"HTTP_X_FORWARDED_FOR=127.0.0.1\0" in get("127.0.0.1", node.ingress, "/hello")[1]
        assert get("::1", node.ingress, "/hello")[0] == 403

        children = until(psutil.Process(node.pid).children, "a proxy worker runs")
        assert not any("NOTIFY_SOCKET" in child.environ() for child in children)
        until(lambda: node.log.count("inherited socket is not used") == 2, "the unused sockets are reported")
        assert f"[::]:{spare}" in node.log
        assert "unix.sock (not a TCP listener)" in node.log

        os.kill(node.pid, signal.SIGUSR2)
        assert [manager.recv(4096).split(b"\n")[0] for _ in range(3)] == [
            b"RELOADING=1",
            b"STATUS=Starting",
            b"READY=1",
        ]
        until(lambda: get("127.0.0.1", node.ingress, "/hello")[0] == 200, "the new daemon serves")
        assert node.stop() == 0
        assert manager.recv(4096).startswith(b"STOPPING=1\n")
        entries = map(json.loads, (node.data / "access.log").read_text().splitlines())
        assert {entry["client"] for entry in entries} == {"127.0.0.1", "::1"}


def test_socket_on_another_address_than_the_ingress_is_explained():
    with running_node(needs_docker=False, start=False) as node:
        with pytest.raises(AssertionError, match="the node ended with 6"):
            activate(node)
        assert f"the socket unit listens on [::]:{node.ingress}" in node.log


@pytest.mark.docker
def test_proxy_protocol_header_of_an_ipv4_client_is_ipv4():
    ensure_image()
    port = free_port()
    ingress = f'[service.ingress]\ntcp = ["{port}:8080"]\nproxy_protocol = "v1"'
    with running_node(port_offset=0) as node:
        node.cli(
            "deploy", node.file("echo.toml", container(command="busybox nc -ll -p 8080 -e cat", more=ingress))
        ).good()
        assert node.stop() == 0
        node.options += ("--http", f"0.0.0.0:{node.ingress}")
        activate(node, port)
        node.wait_ready("default/web")
        with socket.create_connection(("127.0.0.1", port), PATIENCE_S) as client, client.makefile("rb") as lines:
            assert lines.readline().split()[:4] == [b"PROXY", b"TCP4", b"127.0.0.1", b"127.0.0.1"]
