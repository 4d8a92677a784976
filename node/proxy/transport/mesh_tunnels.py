"""Connections to replicas on other nodes, tunnelled through the mesh.

These serve the replicas that the cluster network does not reach. The proxy opens a mesh stream with the allocation and
port as its subject. The remote node connects to the replica and confirms with one byte; then bytes, or length-prefixed
datagrams, flow both ways. The proxy's end is an ordinary loopback TCP connection, so polling and resets work as for a
local replica.

A published port is reached this way too if its node's gate is not. Only the replica's own host can connect from the
client's address and receive the replies, so the subject then ends with `@` and that address.
"""

import fcntl
import socket
import struct
import termios
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from ipaddress import ip_address
from typing import Final

import structlog
import trio

from node.core.network.replica_connection import connect_to_replica
from node.mesh.driver import Mesh
from node.mesh.stream_purpose import Purpose
from node.mesh.streams import MeshStream
from node.proxy.routing.route_table import Target
from node.proxy.transport.datagram_relay import datagram_socket, relay_datagrams
from node.proxy.transport.socket_pairs import open_connection_pair
from orca.errors import InvalidRequestError, NotFoundError, OrcaError, PeerProtocolError, RuntimeUnavailableError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Endpoint
from orca.model.spec.service import Protocol

_log = structlog.get_logger("orca.proxy")
CONNECT_S: Final = 5.0
CHUNK_BYTES: Final = 64 * 1024
BULK_CHUNK_BYTES: Final = 256 * 1024
"""The size of a read that follows a full one. Fewer task switches speed up a download."""
CONNECTED: Final = b"\x01"
LAST_BYTES_S: Final = 10.0
_POLL_S: Final = 0.01
_STREAM_ERRORS: Final = (trio.BrokenResourceError, trio.ClosedResourceError)
_UDP_SUFFIX: Final = "/udp"
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
FindEndpoint = Callable[[AllocationId, int, Protocol], Endpoint | None]
"""Returns the endpoint of a local replica's port, or None if no such replica should be running."""
ConnectAs = Callable[[str, AllocationId, Endpoint], Awaitable[trio.SocketStream]]
"""Connects to a local replica from a client's address. Raises OSError or OrcaError."""


class RemoteReplicas:
    """Client and server of replica tunnels; `find` looks up local replicas."""

    def __init__(self, mesh: Mesh, find: FindEndpoint, connect_as: ConnectAs | None = None) -> None:
        self._connect_as = connect_as
        self._mesh = mesh
        self._find = find
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the tunnels until cancelled."""
        async with trio.open_nursery() as nursery:
            self._nursery = nursery
            task_status.started()
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None  # in a reload, the proxy outlives the mesh

    # ---------------------------------------------------------------------- client

    async def dial(self, target: Target) -> trio.SocketStream:
        """Connect to `target` on another node, or on this one from its client's address. Raises OSError."""
        if target.node is None and target.client:
            try:
                return await self._open(target.allocation, target.port, target.client)
            except OrcaError as error:
                raise OSError(error.message) from error

        ours, theirs = await open_connection_pair()
        if self._nursery is None or target.node is None:
            ours.socket.close()
            theirs.socket.close()
            raise OSError("connections to other nodes are not available")
        call = _DialAttempt()
        self._nursery.start_soon(self._run_tunnel, target.node, target, theirs, call)
        try:
            await call.is_settled.wait()
            if call.reason:
                raise OSError(f"{target.node}: {call.reason}")
        except BaseException:
            call.scope.cancel()
            ours.socket.close()
            raise
        return ours

    @asynccontextmanager
    async def open_tunnel(
        self, node: NodeId, allocation: AllocationId, port: int, protocol: Protocol = Protocol.TCP, client: str = ""
    ) -> AsyncIterator[MeshStream]:
        """Open a connected tunnel to a replica on `node`. Raises OrcaError."""
        subject = f"{allocation}/{port}{'' if protocol is Protocol.TCP else _UDP_SUFFIX}".encode()
        if client:
            subject += f"@{client}".encode()
        async with self._mesh.connect_stream(node, Purpose.TUNNEL, subject=subject) as far:
            far.keeps_unread_data = True
            if await far.receive_some(len(CONNECTED)) != CONNECTED:
                raise PeerProtocolError(f"{node} did not confirm the connection to {allocation}")
            yield far

    @asynccontextmanager
    async def connect(
        self, node: NodeId, allocation: AllocationId, port: int
    ) -> AsyncIterator[trio.abc.HalfCloseableStream]:
        """Connect to a replica on any node, including this one."""
        if node != self._mesh.node:
            try:
                async with self.open_tunnel(node, allocation, port) as far:
                    yield far
            except trio.BrokenResourceError as error:  # it has the other node's reason, such as a closed port
                raise RuntimeUnavailableError(str(error)) from error
            return
        async with await self._open(allocation, port) as near:
            yield near

    async def _open(self, allocation: AllocationId, port: int, client: str = "") -> trio.SocketStream:
        """Connect to a local replica. Raises NotFoundError or RuntimeUnavailableError."""
        endpoint = self._find(allocation, port, Protocol.TCP)
        if endpoint is None:
            raise self._not_here(allocation, port)
        try:
            with trio.fail_after(CONNECT_S):
                if not client:
                    near = await connect_to_replica(endpoint.host, endpoint.host_port)
                elif self._connect_as is None:
                    raise OSError("this node cannot connect from a client's address")
                else:
                    near = await self._connect_as(client, allocation, endpoint)
        except (OSError, trio.TooSlowError) as error:
            raise RuntimeUnavailableError(f"cannot connect to replica {allocation}: {error}") from error
        near.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return near

    def _not_here(self, allocation: AllocationId, port: int) -> NotFoundError:
        return NotFoundError(f"{self._mesh.node} has no replica {allocation} with port {port}")

    async def _run_tunnel(self, node: NodeId, target: Target, near: trio.SocketStream, call: _DialAttempt) -> None:
        call.reason = "connection attempt cancelled"
        try:
            with call.scope:
                async with self.open_tunnel(
                    node, target.allocation, target.port, target.protocol, target.client
                ) as far:
                    call.reason = ""
                    call.is_settled.set()
                    await pass_bytes(near, far)
        except (OrcaError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            if not call.is_settled.is_set():
                call.reason = str(error.__cause__ or error)
        finally:
            call.is_settled.set()
            near.socket.close()

    # ---------------------------------------------------------------------- server

    async def serve(self, peer: NodeId, stream: MeshStream, subject: bytes) -> None:
        """Serve a peer's tunnel to a local replica.

        Raises InvalidRequestError, NotFoundError or RuntimeUnavailableError, which the mesh reports to the peer.
        """
        text, _, client = subject.decode("ascii", "replace").partition("@")
        allocation, slash, port = text.removesuffix(_UDP_SUFFIX).partition("/")
        if not (slash and port.isdecimal()) or (client and not _is_address(client)):
            raise InvalidRequestError(f"invalid tunnel target {subject[:80]!r} from {peer}: expected ALLOCATION/PORT")
        if text.endswith(_UDP_SUFFIX):
            endpoint = self._find(AllocationId(allocation), int(port), Protocol.UDP)
            if endpoint is None:
                raise self._not_here(AllocationId(allocation), int(port))
            await _pass_datagrams(endpoint, stream)
            return
        stream.keeps_unread_data = True
        near = await self._open(AllocationId(allocation), int(port), client)
        try:
            await stream.send_all(CONNECTED)
            await pass_bytes(near, stream)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            _log.debug("tunnel from another node was interrupted", peer=peer, reason=str(error))
            raise RuntimeUnavailableError("lost the connection to the replica") from error
        finally:
            near.socket.close()


def _is_address(text: str) -> bool:
    try:
        ip_address(text)
    except ValueError:
        return False
    return True


async def _pass_datagrams(endpoint: Endpoint, stream: MeshStream) -> None:
    """Relay datagrams. Raises RuntimeUnavailableError if the replica is not listening or the stream breaks."""
    try:
        with datagram_socket(endpoint.host, endpoint.host_port) as near:
            await stream.send_all(CONNECTED)
            await relay_datagrams(near, stream)
    except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
        raise RuntimeUnavailableError(f"cannot send datagrams to the replica: {error}") from error


class _DialAttempt:
    """A connection attempt; `reason` is empty once it succeeds."""

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self.is_settled = trio.Event()
        self.reason = ""


async def pass_bytes(near: trio.SocketStream, far: trio.abc.HalfCloseableStream) -> None:
    """Relay bytes both ways until both directions have closed.

    If either breaks, the other still gets what it had sent, which may say why. This then resets `near` so that the
    truncation is visible, and raises trio.BrokenResourceError.
    """
    broken: Exception | None = None

    async def copy(source: trio.abc.HalfCloseableStream, sink: trio.abc.HalfCloseableStream) -> None:
        nonlocal broken
        chunk_bytes = CHUNK_BYTES
        while True:
            try:
                data = await source.receive_some(chunk_bytes)
            except _STREAM_ERRORS as error:
                broken = error
                nursery.cancel_scope.cancel()
                return

            try:
                if data:
                    await sink.send_all(data)
                elif broken is None:  # a socket whose error a send has taken looks closed in good order
                    await sink.send_eof()
            except _STREAM_ERRORS as error:
                broken = error
                nursery.cancel_scope.deadline = trio.current_time() + LAST_BYTES_S
                return

            if not data:
                return
            chunk_bytes = CHUNK_BYTES if len(data) < CHUNK_BYTES else BULK_CHUNK_BYTES

    async with trio.open_nursery() as nursery:
        nursery.start_soon(copy, near, far)
        nursery.start_soon(copy, far, near)
    if broken is None:
        return

    near.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    with trio.move_on_after(LAST_BYTES_S):
        while _has_unsent_bytes(near) or (isinstance(far, MeshStream) and far.has_unsent_bytes):  # noqa: ASYNC110 - no event
            await trio.sleep(_POLL_S)
    raise trio.BrokenResourceError(str(broken)) from broken


def _has_unsent_bytes(stream: trio.SocketStream) -> bool:
    try:
        stream.socket.getpeername()
    except OSError:
        return False  # It is the side that has broken.
    return any(fcntl.ioctl(stream.socket.fileno(), termios.TIOCOUTQ, bytes(4)))
