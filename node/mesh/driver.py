"""The mesh on trio: the listener, peer connections and stream handlers."""

import math
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from ipaddress import ip_address
from typing import Final, NamedTuple

import msgspec
import structlog
import trio

from node.core.tasks.callback_hooks import Hook
from node.mesh.connection import Connection, Serve, now
from node.mesh.connection_limits import AddressRates, PendingConnections
from node.mesh.credentials_interface import JOIN_ALPN, MESH_ALPN, Credentials
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.peer import Peer, RaftLink
from node.mesh.release_check import too_old_error
from node.mesh.session import Limits
from node.mesh.session.control_messages import BOOT_BYTES
from node.mesh.stream_purpose import Purpose
from node.mesh.streams import MeshStream
from node.mesh.tls_socket import TlsPipe, TlsStream, connect, detached
from orca.errors import (
    AddressInUseError,
    ConflictError,
    ForbiddenError,
    NodeUnreachableError,
    NotFoundError,
    OrcaError,
    RemovedError,
)
from orca.model.ids import NodeId
from orca.timing.clock_rng_ids import Rng

_log = structlog.get_logger("orca.mesh")
CONNECTIONS_MAX: Final = 1024
HANDSHAKES_MAX: Final = 128
HANDSHAKE_S: Final = 5.0
CONNECTIONS_PER_S: Final = 50.0
"""Per source address; a handshake costs about a millisecond of CPU."""
CONNECTIONS_BURST: Final = 200.0
JOINS_MAX: Final = 16
JOIN_S: Final = 30.0
JOIN_BYTES_MAX: Final = 256 * 1024
TICK_S: Final = 1.0
REMOVED_RETRY_S: Final = 60.0
"""Minimum interval between dials once this node has been removed from the cluster."""
TOO_OLD_RETRY_S: Final = 10.0
"""How long a peer that is too old is refused unasked. It would otherwise reconnect, and log that, without a pause."""
RECHECK_S: Final = 30.0
"""Interval for detecting certificates that expire on an open connection."""


class MeshAddress(NamedTuple):
    """The address of a node's mesh listener."""

    host: str
    port: int


Handler = Callable[[NodeId, FrameStream], Awaitable[None]]
"""Serves one stream of frames; the mesh closes the stream afterwards."""
StreamHandler = Serve
"""Serves one byte stream, given the peer, the stream and its subject."""
JoinHandler = Callable[[TlsStream, str], Awaitable[None]]
"""Serves a joining node without a certificate, given its stream and address; the mesh closes the stream."""


class MeshCounters(msgspec.Struct, kw_only=True):
    """Listener statistics."""

    accepted: int = 0
    too_many: int = 0
    """Connections closed immediately because of the per-address or total limit."""
    handshakes_failed: int = 0
    handshakes_evicted: int = 0
    """Pending handshakes evicted by newer ones."""
    forbidden: int = 0
    """Peers whose certificate was foreign or no longer valid."""
    joins: int = 0


class PeerStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The connection status of one peer."""

    node: NodeId
    is_connected: bool
    is_dialler: bool = False
    """Whether this node dialed the active connection."""
    round_trip_s: float | None = None
    since_s: float = 0.0
    version: int = 0
    streams: int = 0
    sent_bytes: int = 0
    received_bytes: int = 0
    refused_streams: int = 0
    last_error: str = ""
    silent_s: float = 0.0
    """How long ago data last arrived on the active connection."""


class Mesh:
    """A node's connections to all its peers.

    `address_of` returns a peer's address, or None if it is unknown. A peer's identity and authorization come only from
    `credentials` and its certificate, never from its own claims.
    """

    def __init__(
        self,
        node: NodeId,
        rng: Rng,
        *,
        address_of: Callable[[NodeId], MeshAddress | None],
        credentials: Credentials,
        limits: Limits = Limits(),
    ) -> None:
        self.node = node
        self.counters = MeshCounters()
        self._rng = rng
        self._address_of = address_of
        self._credentials = credentials
        self._limits = limits
        self._boot = secrets.token_bytes(BOOT_BYTES)
        self._servers: dict[str, tuple[Purpose, Serve]] = {}
        self._join: JoinHandler | None = None
        self._peers: dict[NodeId, Peer] = {}
        self._unflushed: dict[NodeId, RaftLink] = {}
        self._connections: dict[Connection, None] = {}
        self._connected = trio.Event()
        self._nursery: trio.Nursery | None = None
        self._local_host: str | None = None
        self._handshake_lock = trio.Lock()
        self._handshakes: PendingConnections[trio.CancelScope] = PendingConnections(HANDSHAKES_MAX)
        self._joins: PendingConnections[trio.CancelScope] = PendingConnections(JOINS_MAX)
        self._rates = AddressRates(CONNECTIONS_PER_S, CONNECTIONS_BURST)
        self._unreachable: Callable[[NodeId], None] = lambda _peer: None
        self.removed = Hook[[RemovedError]]()
        """Called when a peer reports that this node was removed from the cluster."""
        self.removed_by = Hook[[NodeId, RemovedError]]()
        """Called just before `removed`, with the peer that reported it."""
        self._removal: RemovedError | None = None
        self._quiet_until = -math.inf
        self.too_old_at: dict[NodeId, float] = {}
        """The peers whose release is too old, and when that was last checked."""

    async def run(
        self,
        handlers: Mapping[Purpose, Handler],
        host: str,
        port: int,
        *,
        stream_handlers: Mapping[Purpose, StreamHandler] | None = None,
        join: JoinHandler | None = None,
        unreachable: Callable[[NodeId], None] = lambda _peer: None,
        task_status: trio.TaskStatus[MeshAddress] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Listen and serve until cancelled; `started` receives the bound address.

        Raises AddressInUseError if it cannot bind. `unreachable` is called as soon as a peer's messages are dropped.
        """
        for purpose, handler in handlers.items():
            self._servers[purpose.value] = (purpose, partial(_serve_frames, handler))
        for purpose, serve in (stream_handlers or {}).items():
            self._servers[purpose.value] = (purpose, serve)
        self._join = join
        self._unreachable = unreachable
        try:
            listeners = await trio.open_tcp_listeners(port, host=host)
        except OSError as error:
            raise AddressInUseError(f"the mesh cannot listen on {host}:{port}: {error.strerror or error}") from error
        # Dial from the listen address, if specific, because peers and firewalls expect it.
        self._local_host = None if ip_address(host).is_unspecified else host
        try:
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                task_status.started(MeshAddress(host, listeners[0].socket.getsockname()[1]))
                for listener in listeners:
                    nursery.start_soon(self._listen, listener, nursery)
                try:
                    await self._tick()
                finally:
                    # The nursery closes before this task leaves it, and the proxy may dial at just that moment.
                    self._nursery = None
        finally:
            for listener in listeners:
                listener.socket.close()

    # ------------------------------------------------------------------ public interface

    def send(self, to: NodeId, message: bytes) -> None:
        """Queue a Raft message for `to` until the next `flush`. Never blocks; delivery is best effort."""
        peer = self._peers.get(to)
        if peer is None or peer.link is None:
            if self._nursery is None:
                return
            peer = self._peer(to)
            peer.link = RaftLink(peer, jitter=self._jitter, unreachable=self._unreachable)
            self._nursery.start_soon(peer.link.run)
        peer.link.put(message)
        self._unflushed[to] = peer.link

    def flush(self) -> None:
        """Send the queued Raft messages now."""
        while self._unflushed:
            self._unflushed.popitem()[1].flush()

    def forget(self, peer: NodeId) -> None:
        """Stop sending Raft messages to a node that has left the Raft group."""
        known = self._peers.get(peer)
        if known is not None and known.link is not None:
            known.link.scope.cancel()
            known.link = None
            self._drop_idle(known)

    def recheck(self) -> None:
        """Revalidate the certificates of all connections and close those that are no longer valid."""
        for connection in list(self._connections):
            try:
                self._credentials.authorize(connection.certificate)
            except ForbiddenError as error:
                self.counters.forbidden += 1
                _log.warning("peer certificate is no longer valid", peer=connection.peer, reason=error.message)
                connection.close(error)

    def peers(self) -> tuple[PeerStatus, ...]:
        """Return the status of all known peers, sorted by id."""
        return tuple(_status(self._peers[node]) for node in sorted(self._peers))

    @asynccontextmanager
    async def connect(self, to: NodeId, purpose: Purpose) -> AsyncIterator[FrameStream]:
        """Open a stream of frames to `to`. Raises NodeUnreachableError, or the peer's error.

        An error from the remote handler is raised by the next operation on the stream.
        """
        async with self.connect_stream(to, purpose) as stream:
            yield FrameStream(stream)

    @asynccontextmanager
    async def connect_stream(self, to: NodeId, purpose: Purpose, *, subject: bytes = b"") -> AsyncIterator[MeshStream]:
        """Open a byte stream to `to`, whose handler receives `subject`. Raises the same errors as `connect`."""
        connection = await self._peer(to).connection()
        stream = connection.open(purpose, subject)
        try:
            yield stream
        except BaseException:
            stream.abort(NodeUnreachableError("the peer abandoned the stream"))
            raise
        finally:
            stream.release()

    def _peer(self, node: NodeId) -> Peer:
        peer = self._peers.get(node)
        if peer is None:
            peer = self._peers[node] = Peer(self.node, node, self._dial, self._spawn)
        return peer

    def _drop_idle(self, peer: Peer) -> None:
        if peer.is_idle:
            self._peers.pop(peer.node, None)

    def _spawn(self, run: Callable[[], Awaitable[None]]) -> None:
        if self._nursery is None:
            raise NodeUnreachableError("the mesh is not running")
        self._nursery.start_soon(run)

    def _jitter(self, longest_s: float) -> float:
        """Return a random delay between half of `longest_s` and all of it."""
        return self._rng.uniform(longest_s / 2, longest_s)

    # ------------------------------------------------------------------ dialing

    async def _dial(self, to: NodeId) -> Connection:
        """Dial `to` and return an established connection. The caller sets the deadline."""
        if self._removal is not None and now() < self._quiet_until:
            raise RemovedError(self._removal.message)
        if self._is_known_too_old(to):
            raise too_old_error(to)
        address = self._address_of(to)
        if address is None:
            raise NodeUnreachableError(f"the address of {to} is currently unknown")
        try:
            context = self._credentials.client_context()
            pipe = await connect(address.host, address.port, context, local_host=self._local_host)
        except OrcaError as error:
            raise type(error)(f"{to} at {address.host}:{address.port}: {error.message}") from error
        try:
            self._check_reached(to, pipe)
            connection = Connection(pipe, to, self._boot, self._limits, is_dialler=True, watcher=self)
            self._spawn(partial(self._run_connection, connection))
        except BaseException:
            pipe.close()
            raise
        try:
            await connection.settled.wait()
        except trio.Cancelled:
            connection.close(NodeUnreachableError("timed out establishing the connection"))
            raise
        if connection.error is not None:
            raise type(connection.error)(f"{to} at {address.host}:{address.port}: {connection.error.message}")
        return connection

    def _is_known_too_old(self, peer: NodeId) -> bool:
        return now() < self.too_old_at.get(peer, -math.inf) + TOO_OLD_RETRY_S

    def _check_reached(self, wanted: NodeId, pipe: TlsPipe) -> None:
        """Raise unless the peer's certificate belongs to `wanted`."""
        found = self._credentials.authorize(pipe.certificate or b"")
        if found == self.node:
            raise ConflictError(f"both ends have the id {self.node}; two nodes share one data directory")
        if found != wanted:
            raise NotFoundError(f"expected {wanted} but found {found} at its address")
        if pipe.alpn != MESH_ALPN:
            raise NodeUnreachableError(f"{wanted} does not support {MESH_ALPN}")

    async def _run_connection(self, connection: Connection) -> None:
        self._connections[connection] = None
        self._connected.set()
        try:
            await connection.run()
        finally:
            del self._connections[connection]
            if (peer := self._peers.get(connection.peer)) is not None:
                self._drop_idle(peer)

    # ------------------------------------------------------------------ connection callbacks

    def handler_for(self, purpose: str) -> tuple[Purpose, Serve] | None:
        """Return the local handler for `purpose`, if any."""
        return self._servers.get(purpose)

    def established(self, connection: Connection) -> None:
        """Handle a completed HELLO exchange with a peer of a supported release."""
        self.too_old_at.pop(connection.peer, None)
        self._peer(connection.peer).adopt(connection)

    def too_old(self, connection: Connection) -> None:
        """Handle a connection that is about to be closed because of the peer's release."""
        if connection.peer not in self.too_old_at:
            _log.error("rejected peer", reason=too_old_error(connection.peer).message)
        self.too_old_at[connection.peer] = now()

    def measured(self, connection: Connection) -> None:
        """Handle a ping reply."""
        self._peer(connection.peer).settle(connection)

    def retired(self, connection: Connection) -> None:
        """Handle a connection that accepts no new streams."""
        peer = self._peers.get(connection.peer)
        if peer is not None:
            peer.retire(connection)
            if connection.error is not None:
                peer.last_error = connection.error.message
        if connection.is_closed_by_peer and isinstance(connection.error, RemovedError):
            self._removal, self._quiet_until = connection.error, now() + REMOVED_RETRY_S
            self.removed_by(connection.peer, connection.error)
            self.removed(connection.error)

    # ------------------------------------------------------------------ listening

    async def _listen(self, listener: trio.SocketListener, nursery: trio.Nursery) -> None:
        while True:
            try:
                sock, address = await listener.socket.accept()
            except OSError as error:
                _log.warning("failed to accept mesh connection", reason=error.strerror or str(error))
                await trio.sleep(0.1)
                continue
            self.counters.accepted += 1
            host = str(address[0])
            if len(self._connections) >= CONNECTIONS_MAX or not self._rates.take(host, now()):
                self.counters.too_many += 1
                sock.close()
                continue
            nursery.start_soon(self._serve, sock, host)

    async def _serve(self, sock: trio.socket.SocketType, host: str) -> None:
        """Serve one incoming connection; its errors are contained."""
        try:
            pipe = TlsPipe(detached(sock), self._credentials.server_context(), is_server=True)
        except OrcaError:
            return
        try:
            if await self._handshake(pipe, host):
                if pipe.alpn == MESH_ALPN:
                    await self._serve_peer(pipe, host)
                elif pipe.alpn == JOIN_ALPN:
                    await self._serve_join(pipe, host)
        except OrcaError as error:
            self.counters.handshakes_failed += 1
            _log.debug("mesh connection failed", address=host, reason=error.message)
        finally:
            pipe.close()

    async def _handshake(self, pipe: TlsPipe, host: str) -> bool:
        """Perform the TLS handshake; return False if it times out or is evicted."""
        with trio.move_on_after(HANDSHAKE_S) as scope:
            evicted = self._handshakes.enter(host, scope)
            if evicted is not None:
                self.counters.handshakes_evicted += 1
                evicted.cancel()
            try:
                await pipe.handshake(self._handshake_lock)
            finally:
                self._handshakes.leave(host, scope)
        return not scope.cancelled_caught

    async def _serve_peer(self, pipe: TlsPipe, host: str) -> None:
        refusal: OrcaError | None = None
        node = NodeId("")
        try:
            if pipe.certificate is None:
                raise ForbiddenError(f"{self.node} requires a certificate from its cluster")
            node = self._credentials.authorize(pipe.certificate)
            if node == self.node:
                raise ConflictError(f"both ends have the id {self.node}; two nodes share one data directory")
        except (ForbiddenError, ConflictError) as error:
            refusal = error
        connection = Connection(pipe, node, self._boot, self._limits, is_dialler=False, watcher=self)
        if refusal is not None:
            self.counters.forbidden += 1
            _log.warning("rejected peer", address=host, reason=refusal.message)
            connection.close(refusal)
        elif self._is_known_too_old(node):
            connection.close(too_old_error(node))
        await self._run_connection(connection)

    async def _serve_join(self, pipe: TlsPipe, host: str) -> None:
        if self._join is None:
            return
        self.counters.joins += 1
        with trio.move_on_after(JOIN_S) as scope:
            evicted = self._joins.enter(host, scope)
            if evicted is not None:
                evicted.cancel()
            try:
                async with TlsStream(pipe, JOIN_BYTES_MAX) as stream:
                    await self._join(stream, host)
            except trio.BrokenResourceError as error:
                _log.debug("joining node disconnected", address=host, reason=str(error))
            finally:
                self._joins.leave(host, scope)

    async def _tick(self) -> None:
        """Run the timers of all connections from a single task."""
        recheck_at = now() + RECHECK_S
        while True:
            if not self._connections:
                self._connected = trio.Event()
                await self._connected.wait()
            due_at = min((connection.session.deadline() for connection in self._connections), default=0.0)
            await trio.sleep(max(TICK_S, min(due_at - now(), self._limits.soonest_s)))
            at = now()
            for connection in list(self._connections):
                connection.tick(at)
            if at >= recheck_at:
                recheck_at = at + RECHECK_S
                self.recheck()


async def _serve_frames(handler: Handler, peer: NodeId, stream: MeshStream, _subject: bytes) -> None:
    await handler(peer, FrameStream(stream))


def _status(peer: Peer) -> PeerStatus:
    used = peer.usable()
    if used is None:
        return PeerStatus(node=peer.node, is_connected=False, last_error=peer.last_error)
    counters = used.session.counters
    return PeerStatus(
        node=peer.node,
        is_connected=True,
        is_dialler=used.is_dialler,
        round_trip_s=used.session.round_trip_s,
        since_s=now() - used.began_at,
        version=used.version,
        streams=used.session.streams,
        sent_bytes=counters.sent_bytes,
        received_bytes=counters.received_bytes,
        refused_streams=counters.refused,
        last_error=peer.last_error,
        silent_s=now() - used.session.heard_at,
    )
