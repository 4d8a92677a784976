"""Compare the mesh with plain TLS 1.3 between two processes: `python -m simulations.bench mesh`.

The baselines use the same certificates: an echo server on `trio.SSLStream` for round trips, and blocking `ssl` with 64
KiB writes for bulk transfer. They alternate with the mesh so that background load affects both. Timestamped Raft
messages are sent 200 times a second, alone and while one stream is saturated. Goals: round trips within 1.5 times the
baseline, 70% of its throughput, and a Raft p99 of at most 20 ms during bulk transfer.

Complete nodes are used to measure the cost of 50 peers (goals: 1% of a core, 100 MB) and the time to join
(`simulations.bench.join`).
"""

import os
import shutil
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import trio

from node.mesh.driver import MeshAddress
from node.mesh.stream_purpose import Purpose
from orca.model.ids import NodeId
from simulations.bench import join
from simulations.bench.docker_sandbox import until
from simulations.bench.idle_resource_usage import Usage
from simulations.bench.join import count_alive
from simulations.bench.mesh_process import CHUNK_BYTES, HOST, LOCAL, READY, REMOTE, make_mesh
from simulations.bench.node_process import NodeProcess, join_cluster, running_node
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.stub_certificate_authority import CLUSTER, Authority

ROUNDS: Final = 5
CALLS: Final = 1500
CALL_BYTES: Final = 1024
BULK_BYTES: Final = 512 * 2**20
RAFT_MESSAGES: Final = 1000
RAFT_INTERVAL_S: Final = 0.005
PEERS: Final = 50
SETTLE_S: Final = 10.0


@contextmanager
def _remote_process(*words: str) -> Iterator[int]:
    """Run a `mesh_process` subprocess and yield the port it prints."""
    command = [sys.executable, "-m", "simulations.bench.mesh_process", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        try:
            yield int(process.stdout.readline())
        finally:
            process.kill()


async def _calls(stream: trio.abc.Stream) -> float:
    """Return the median round trip in seconds."""
    taken, body = [], bytes(CALL_BYTES)
    for _ in range(CALLS):
        started = time.perf_counter()
        await stream.send_all(body)
        left = CALL_BYTES
        while left:
            left -= len(await stream.receive_some())
        taken.append(time.perf_counter() - started)
    return statistics.median(taken)


async def _bare_calls(port: int, context: ssl.SSLContext) -> float:
    tcp = await trio.open_tcp_stream(HOST, port)
    tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    async with trio.SSLStream(tcp, context, https_compatible=True) as stream:
        return await _calls(stream)


def _bare_bulk(port: int, context: ssl.SSLContext) -> float:
    """Return the throughput of plain `ssl` in bytes per second."""
    piece = bytes(CHUNK_BYTES)
    with context.wrap_socket(socket.create_connection((HOST, port))) as stream:
        started = time.perf_counter()
        stream.sendall(BULK_BYTES.to_bytes(8, "big"))
        for _ in range(BULK_BYTES // CHUNK_BYTES):
            stream.sendall(piece)
        assert stream.recv(1) == READY
        return BULK_BYTES / (time.perf_counter() - started)


class _LocalEndpoint:
    """The mesh endpoint in this process."""

    def __init__(self, folder: Path, port: int) -> None:
        self.mesh = make_mesh(LOCAL, folder, {REMOTE: MeshAddress(HOST, port)})

    async def calls(self) -> float:
        """Return the median round trip in seconds."""
        async with self.mesh.connect_stream(REMOTE, Purpose.TUNNEL) as stream:
            return await _calls(stream)

    async def bulk(self) -> float:
        """Return the throughput of one stream in bytes per second."""
        piece = bytes(CHUNK_BYTES)
        async with self.mesh.connect_stream(REMOTE, Purpose.CONTENT) as stream:
            started = time.perf_counter()
            for _ in range(BULK_BYTES // CHUNK_BYTES):
                await stream.send_all(piece)
            await stream.send_eof()
            assert await stream.receive_some() == READY
            return BULK_BYTES / (time.perf_counter() - started)

    async def raft(self) -> list[float]:
        """Send Raft messages and return their sorted latencies."""
        for _ in range(RAFT_MESSAGES):
            self.mesh.send(REMOTE, time.monotonic().hex().encode())
            self.mesh.flush()
            await trio.sleep(RAFT_INTERVAL_S)
        await trio.sleep(0.2)
        latencies: list[float] = []
        async with self.mesh.connect(REMOTE, Purpose.STANDING) as frames:
            while batch := await frames.receive_some():
                latencies += [float.fromhex(one.decode()) for one in batch]
        return sorted(latencies)

    async def raft_beside_bulk(self) -> list[float]:
        """Like `raft`, while one stream saturates the connection."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._keep_full)
            found = await self.raft()
            nursery.cancel_scope.cancel()
        return found

    async def _keep_full(self) -> None:
        piece = bytes(CHUNK_BYTES)
        async with self.mesh.connect_stream(REMOTE, Purpose.CONTENT) as stream:
            while True:
                await stream.send_all(piece)


async def _measure(folder: Path) -> list[Measurement]:
    context = Authority(folder, CLUSTER).credentials(NodeId("n-c")).client_context()
    calls: list[float] = []
    bare_calls: list[float] = []
    bulk: list[float] = []
    bare_bulk: list[float] = []
    with (
        _remote_process("mesh", str(folder)) as port,
        _remote_process("echo", str(folder)) as echo,
        _remote_process("sink", str(folder)) as sink,
    ):
        near = _LocalEndpoint(folder, port)
        async with trio.open_nursery() as nursery:
            await nursery.start(near.mesh.run, {}, HOST, 0)
            for turn in range(ROUNDS):
                print_progress(f"mesh: round {turn + 1} of {ROUNDS}")
                calls.append(await near.calls())
                bare_calls.append(await _bare_calls(echo, context))
                bulk.append(await near.bulk())
                bare_bulk.append(_bare_bulk(sink, context))
            quiet, busy = await near.raft(), await near.raft_beside_bulk()
            nursery.cancel_scope.cancel()
    return [
        _line("1 KB call, median", "us", min(calls) * 1e6, min(bare_calls) * 1e6, "(trio.SSLStream)", 1.5),
        _line("bulk, time for 1 GB", "s", 1e9 / max(bulk), 1e9 / max(bare_bulk), "(blocking ssl)", 1 / 0.7),
        *_latencies("Raft message alone", quiet),
        *_latencies("Raft message during bulk transfer", busy, 20),
    ]


def _line(what: str, unit: str, result: float, limit: float, name: str, goal: float) -> Measurement:
    return Measurement(bench="mesh", what=what, unit=unit, result=result, limit=limit, limit_name=name, goal=goal)


def _latencies(what: str, taken: list[float], goal: float | None = None) -> list[Measurement]:
    p99, p50 = (taken[int(len(taken) * part)] * 1000 for part in (0.99, 0.5))
    return [
        Measurement(bench="mesh", what=f"{what}, p50", unit="ms", result=p50),
        Measurement(bench="mesh", what=f"{what}, p99", unit="ms", result=p99, goal=goal, is_goal_of_ratio=False),
    ]


def _last_to_join(place: Path, first: NodeProcess) -> Usage:
    """Measure a typical node. The first is not one: it leads and is connected to all, as they joined through it."""
    place.mkdir()
    options = ("--name", place.name, "--no-docker", "--listen", "127.0.0.1")
    join_cluster(place, first, *options)
    with running_node(place, *options) as node:
        until(lambda: count_alive(node) > PEERS, "the node lists all peers")
        time.sleep(SETTLE_S)
        return Usage(node.pid)


def _measure_many_peers(folder: Path) -> list[Measurement]:
    """Measure a node alone, then with 50 idle peers: complete nodes that share one other process."""
    with running_node(folder, "--no-docker", "--listen", "127.0.0.1") as node:
        time.sleep(SETTLE_S)
        alone = Usage(node.pid)
        made = node.call("POST", "/v1/tokens", b'{"uses":%d}' % PEERS)
        command = [sys.executable, "-m", "simulations.bench.mesh_peers_process", str(folder), made["peer"], str(PEERS)]
        environment = {**os.environ, "ORCA_JOIN_TOKEN": made["token"]}
        with (folder / "crowd.log").open("wb") as log:
            crowd = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        try:
            until(lambda: count_alive(node) == PEERS + 1, f"{PEERS} nodes joined", timeout_s=300)
            time.sleep(SETTLE_S)
            crowded = Usage(node.pid)
            plain = _last_to_join(folder / "last", node)
        finally:
            crowd.kill()
            crowd.wait()
    return [
        Measurement(
            bench="mesh", what=f"node with {PEERS} peers: {what}", unit=unit, result=result, limit=limit,
            limit_name="(alone)", goal=goal, is_goal_of_ratio=False,
        )
        for what, unit, result, limit, goal in (
            ("RSS", "MB", crowded.rss_mb, alone.rss_mb, 100.0),
            ("CPU, leader", "%", crowded.cpu_percent, alone.cpu_percent, 1.0),
            ("CPU, non-voter", "%", plain.cpu_percent, alone.cpu_percent, 1.0),
        )
    ]  # fmt: skip


def main() -> list[Measurement]:
    """Run the benchmark on the loopback interface."""
    folder = Path(tempfile.mkdtemp(prefix="orca-bench-"))
    try:
        Authority(folder, CLUSTER)
        return [*trio.run(_measure, folder), *_measure_many_peers(folder), *join.main()]
    finally:
        shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    show(main())
