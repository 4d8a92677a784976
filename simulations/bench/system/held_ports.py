"""The part `ports` of the benchmark `takeover`: a held published port, beside one that Docker publishes."""

import contextlib
import json
import socket
import statistics
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import psutil

from simulations.bench.report import Measurement, print_progress
from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.slow_links import limited_rate

PLAIN_PORT = 9001
HELD_PORT = 9002
DOWNLOAD_BYTES = 10**9
EXCHANGES = 300
ROUNDS = 5
IDLE_OFFSET = 100
"""The port for idle connections is this much above the other."""
IDLE_CONNECTIONS = 20_000
PROCESSES = 4
"""Of the idle clients, and of their server. One process may not have that many descriptors."""
IDLE_CLIENT = """
import resource, socket, sys
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
host, port, count = sys.argv[1:]
links = []
while len(links) < int(count):
    batch = [socket.create_connection((host, int(port)), 60) for _ in range(100)]
    assert all(link.recv(1) == b"k" for link in batch)
    links += batch
print(len(links), flush=True)
sys.stdin.read()
"""
SERVER = f"""
import os, resource, socket, socketserver, time

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
for _ in range({PROCESSES}):
    if not os.fork():
        listener = socket.create_server(("", {9000 + IDLE_OFFSET}), backlog=4096, reuse_port=True)
        links = []
        while True:
            links.append(listener.accept()[0])
            links[-1].send(b"k")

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
    wait_for(lambda: psutil.cpu_percent(2) < 15, "the standbys have fetched the image")

    with contextlib.ExitStack() as stack:
        for name in ("plain-port", "held-port"):
            stack.callback(cluster.orca, "down", name, "--volumes", "--yes")

        def connect(address, port, origin=cluster.client):
            link = stack.enter_context(origin.tcp_socket())
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.settimeout(120)
            link.connect((address, port))
            return link

        plain = connect(owner.address, PLAIN_PORT)
        held = {"the owner": connect(owner.address, HELD_PORT), "another node": connect(other.address, HELD_PORT)}
        for place, link in held.items():
            plain_s, held_s = _medians_s((plain, link), b"ping\n", 1, EXCHANGES)
            what = f"added to an exchange that writes nothing, through {place}, p50"
            added_ms = 1000 * (held_s - plain_s)
            yield Measurement(bench="takeover", what=what, unit="ms", result=added_ms, goal=2, is_goal_of_ratio=False)

        for port in (PLAIN_PORT, HELD_PORT):
            connect(owner.address, port).sendall(b"write\n")
        yield _download("through the owner", plain, held["the owner"], ROUNDS)

        (replica,) = cluster.replicas("plain-port/app")
        (network,) = replica.container["NetworkSettings"]["Networks"].values()
        across = connect(network["IPAddress"], 9000, other.network)
        yield _download("through another node, against the cluster network", across, held["another node"], 3)
        with limited_rate(owner.network, 1000):
            yield _download("through the owner at 1 Gbit/s", plain, held["the owner"], 1)

        yield from _idle_connections(cluster, owner, other)


def _idle_connections(cluster, owner, other):
    """Connect through `other`, so that both nodes carry every connection."""
    arguments = map(str, (other.address, HELD_PORT + IDLE_OFFSET, IDLE_CONNECTIONS // PROCESSES))
    command = cluster.client.command(sys.executable, "-c", IDLE_CLIENT, *arguments)
    began = time.monotonic()
    slab_before = psutil.virtual_memory().slab
    with contextlib.ExitStack() as stack:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        clients = [stack.enter_context(subprocess.Popen(command, **pipes)) for _ in range(PROCESSES)]
        assert sum(int(client.stdout.readline()) for client in clients) == IDLE_CONNECTIONS
        slab_mb = (psutil.virtual_memory().slab - slab_before) / 1e6
        print_progress(f"connected in {time.monotonic() - began:.0f} s; all six sockets of each take {slab_mb:.0f} MB")

        for place, host in (("the owner", owner), ("another node", other)):
            gates = _gates_of(host)
            what = f"memory of the {len(gates)} gates of {place} with {IDLE_CONNECTIONS:,} idle connections"
            resident_mb = sum(gate.memory_info().rss for gate in gates) / 1e6
            yield Measurement(
                bench="takeover", what=what, unit="MB", result=resident_mb, goal=200, is_goal_of_ratio=False
            )


def _gates_of(host):
    gates = [
        found for found in psutil.process_iter(["cmdline"]) if "node.ingress.gate" in (found.info["cmdline"] or ())
    ]
    return [gate for gate in gates if Path(f"/proc/{gate.pid}/ns/net").samefile(f"/run/netns/{host.network.name}")]


def _deploy(host, name, port, *, fails_over):
    service = {
        "image": "python:3.11-slim",
        "command": ["python3", "-c", SERVER],
        "restart": "always",
        "ports": [f"{port}:9000", f"{port + IDLE_OFFSET}:{9000 + IDLE_OFFSET}"],
        "volumes": ["data:/data"],
    }
    compose = {"name": name, "x-orca": {"failover": fails_over}, "services": {"app": service}, "volumes": {"data": {}}}
    host.path(name).mkdir(exist_ok=True)
    host.path(f"{name}/compose.yaml").write_text(json.dumps(compose))
    host.orca("deploy", f"{name}/compose.yaml").good()


def _download(situation, plain, held, rounds):
    plain_s, held_s = _medians_s((plain, held), b"download\n", DOWNLOAD_BYTES + 1, rounds)
    what = f"1 GB download beside a steady writer, {situation}"
    return Measurement(
        bench="takeover", what=what, unit="s", result=held_s, limit=plain_s, limit_name="plain", goal=1 / 0.8
    )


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
