"""The part `ports` of the benchmark `takeover`: a held published port, beside one that Docker publishes."""

import contextlib
import json
import socket
import statistics
import time
from types import SimpleNamespace

from simulations.bench.report import Measurement, print_progress
from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.slow_links import limited_rate

PLAIN_PORT = 9001
HELD_PORT = 9002
DOWNLOAD_BYTES = 10**9
EXCHANGES = 300
ROUNDS = 3
SERVER = f"""
import socketserver, time

class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line == b"download\\n":
                block = bytes(10**6)
                for _ in range({DOWNLOAD_BYTES} // len(block)):
                    self.wfile.write(block)
            while line == b"write\\n":
                with open("/data/log", "a") as log:
                    log.write("entry")
                time.sleep(0.1)
            self.wfile.write(b"k")

socketserver.ThreadingTCPServer(("", 9000), Handler).serve_forever()
"""


def measure_held_ports(cluster):
    """The plain port is always reached on its own node, because no other has it."""
    owner, other, _ = cluster.hosts
    with cluster.placing_on(owner):
        _deploy(owner, "plain-port", PLAIN_PORT, fails_over=False)
        _deploy(owner, "held-port", HELD_PORT, fails_over=False)
    _deploy(owner, "held-port", HELD_PORT, fails_over=True)
    assert wait_for_protection(SimpleNamespace(name="held-port", cluster=cluster)) is owner

    with contextlib.ExitStack() as stack:
        for name in ("plain-port", "held-port"):
            stack.callback(cluster.orca, "down", name, "--volumes", "--yes")

        def connect(host, port):
            link = stack.enter_context(cluster.client.tcp_socket())
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.settimeout(120)
            link.connect((host.address, port))
            return link

        plain = connect(owner, PLAIN_PORT)
        held = {"the owner": connect(owner, HELD_PORT), "another node": connect(other, HELD_PORT)}
        for place, link in held.items():
            plain_s, held_s = _medians_s((plain, link), b"ping\n", 1, EXCHANGES)
            what = f"added to an exchange that writes nothing, through {place}, p50"
            added_ms = 1000 * (held_s - plain_s)
            yield Measurement(bench="takeover", what=what, unit="ms", result=added_ms, goal=3, is_goal_of_ratio=False)

        for port in (PLAIN_PORT, HELD_PORT):
            connect(owner, port).sendall(b"write\n")
        for place, link in held.items():
            yield _download(f"through {place}", plain, link, ROUNDS)
        with limited_rate(owner.network, 1000):
            yield _download("through the owner at 1 Gbit/s", plain, held["the owner"], 1)


def _deploy(host, name, port, *, fails_over):
    service = {
        "image": "python:3.11-slim",
        "command": ["python3", "-c", SERVER],
        "restart": "always",
        "ports": [f"{port}:9000"],
        "volumes": ["data:/data"],
    }
    compose = {"name": name, "x-orca": {"failover": fails_over}, "services": {"app": service}, "volumes": {"data": {}}}
    host.path(name).mkdir(exist_ok=True)
    host.path(f"{name}/compose.yaml").write_text(json.dumps(compose))
    host.orca("deploy", f"{name}/compose.yaml").good()


def _download(situation, plain, held, rounds):
    plain_s, held_s = _medians_s((plain, held), b"download\n", DOWNLOAD_BYTES + 1, rounds)
    what = f"1 GB download beside a steady writer, {situation}"
    return Measurement(bench="takeover", what=what, unit="s", result=held_s, limit=plain_s, limit_name="plain", goal=2)


def _medians_s(links, command, reply_bytes, rounds):
    """Send `command` on each link in turns, and return the median time of each."""
    times_s = [[_exchange_s(link, command, reply_bytes) for link in links] for _ in range(rounds)]
    medians_s = [statistics.median(column) for column in zip(*times_s, strict=True)]
    print_progress(f"{command.decode().strip()}: {medians_s} s")
    return medians_s


def _exchange_s(link, command, reply_bytes):
    buffer = bytearray(min(reply_bytes, 2**20))
    began = time.monotonic()
    link.sendall(command)
    while reply_bytes:
        received = link.recv_into(buffer)
        assert received, "the server closed the connection"
        reply_bytes -= received
    return time.monotonic() - began
