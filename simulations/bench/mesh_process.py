"""The remote process that `simulations.bench.mesh` starts: a node's mesh, or a baseline server.

Usage: `python -m simulations.bench.mesh_process mesh|echo|sink FOLDER`.
"""

import random
import socket
import ssl
import sys
import time
from functools import partial
from pathlib import Path
from typing import Final

import trio

from node.mesh.driver import Mesh, MeshAddress
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.stream_purpose import Purpose
from node.mesh.streams import MeshStream
from orca.model.ids import NodeId
from simulations.bench.stub_certificate_authority import CLUSTER, Authority

LOCAL: Final = NodeId("n-a")
REMOTE: Final = NodeId("n-b")
CHUNK_BYTES: Final = 64 * 1024
HOST: Final = "127.0.0.1"
READY: Final = b"\1"


def make_mesh(node: NodeId, folder: Path, places: dict[NodeId, MeshAddress]) -> Mesh:
    """Create a mesh with a certificate from the benchmark's CA."""
    credentials = Authority(folder, CLUSTER).credentials(node)
    return Mesh(node, random.Random(), address_of=places.get, credentials=credentials)


def latency(sent: bytes) -> float:
    """Return the seconds since the timestamp in `sent`, on the monotonic clock that all processes share."""
    return time.monotonic() - float.fromhex(sent.decode())


class RemoteEndpoint:
    """The remote endpoint: echoes calls, discards bulk data, and reports the latency of Raft messages."""

    def __init__(self, folder: Path) -> None:
        self.mesh = make_mesh(REMOTE, folder, {})
        self.latencies: list[float] = []

    async def raft(self, _peer: NodeId, frames: FrameStream) -> None:
        """Record the latency of each message."""
        while batch := await frames.receive_some():
            self.latencies += map(latency, batch)

    async def report_latencies(self, _peer: NodeId, frames: FrameStream) -> None:
        """Send the recorded latencies and clear them."""
        await frames.send([one.hex().encode() for one in self.latencies] or [b"0x0p0"])
        self.latencies.clear()

    async def echo(self, _peer: NodeId, stream: MeshStream, _subject: bytes) -> None:
        """Echo everything received."""
        while data := await stream.receive_some():
            await stream.send_all(data)

    async def discard(self, _peer: NodeId, stream: MeshStream, _subject: bytes) -> None:
        """Discard everything received, then acknowledge the end of the stream."""
        while await stream.receive_some():
            pass
        await stream.send_all(READY)

    async def run(self) -> None:
        """Serve until killed."""
        async with trio.open_nursery() as nursery:
            handlers = {Purpose.RAFT: self.raft, Purpose.STANDING: self.report_latencies}
            streams = {Purpose.TUNNEL: self.echo, Purpose.CONTENT: self.discard}
            address = await nursery.start(partial(self.mesh.run, handlers, HOST, 0, stream_handlers=streams))
            print(address.port, flush=True)


def bare_server_context(folder: Path) -> ssl.SSLContext:
    """Create the baselines' TLS context, with the same certificate and verification as the mesh."""
    return Authority(folder, CLUSTER).credentials(REMOTE).server_context()


async def bare_echo(context: ssl.SSLContext) -> None:
    """Run a TLS echo server on trio."""

    async def echo(stream: trio.SSLStream[trio.SocketStream]) -> None:
        stream.transport_stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := await stream.receive_some():
            await stream.send_all(data)

    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    print(listener.socket.getsockname()[1], flush=True)
    await trio.serve_listeners(echo, [trio.SSLListener(listener, context, https_compatible=True)])


def bare_sink(context: ssl.SSLContext) -> None:
    """Run a blocking `ssl` server that drains one connection at a time and acknowledges each."""
    with socket.create_server((HOST, 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        buffer = bytearray(4 * CHUNK_BYTES)
        while True:
            sock, _ = listener.accept()
            with context.wrap_socket(sock, server_side=True) as stream:
                left = int.from_bytes(stream.recv(8), "big")
                while left:
                    left -= stream.recv_into(buffer)
                stream.sendall(READY)


def main() -> None:
    """Run the server named by the first argument."""
    kind, folder = sys.argv[1:]
    match kind:
        case "mesh":
            trio.run(RemoteEndpoint(Path(folder)).run)
        case "echo":
            trio.run(bare_echo, bare_server_context(Path(folder)))
        case "sink":
            bare_sink(bare_server_context(Path(folder)))
        case _:
            raise SystemExit(f"unknown server {kind}: must be mesh, echo or sink")


if __name__ == "__main__":
    main()
