"""Per-peer state: its connections, one of them active, and its queue of Raft messages."""

from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

import structlog
import trio

from node.core.network.framing import encode_frame
from node.mesh.connection import Connection
from node.mesh.session import Ping
from node.mesh.streams import MeshStream
from orca.errors import ConflictError, NodeUnreachableError, OrcaError
from orca.model.ids import NodeId
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.mesh")
LINK_MESSAGES_MAX: Final = 4096
LINK_BYTES_MAX: Final = 32 * 2**20
LINK_BATCH_BYTES: Final = 256 * 1024
RETRY: Final = Backoff(first_s=0.05, max_s=2.0)
CONNECT_TIMEOUT_S: Final = 3.0

Dial = Callable[[NodeId], Awaitable[Connection]]


class _Attempt:
    """A dial in progress, shared by all tasks that need the connection."""

    def __init__(self) -> None:
        self.done = trio.Event()
        self.error: OrcaError | None = None


class Peer:
    """Another node. `own` is this node's id, used to break ties between two connections."""

    def __init__(
        self, own: NodeId, node: NodeId, dial: Dial, spawn: Callable[[Callable[[], Awaitable[None]]], None]
    ) -> None:
        self.node = node
        self.link: RaftLink | None = None
        self.last_error = ""
        self._own = own
        self._dial = dial
        self._spawn = spawn
        self._connections: list[Connection] = []
        self._attempt: _Attempt | None = None
        self._changed = trio.Event()
        self._adopted = trio.Event()

    @property
    def connections(self) -> tuple[Connection, ...]:
        """The open connections, the active one first."""
        return tuple(self._connections)

    @property
    def is_idle(self) -> bool:
        """Whether the peer has no state worth keeping."""
        return not self._connections and self._attempt is None and self.link is None

    def usable(self) -> Connection | None:
        """Return the connection to open streams on, if any."""
        return next((one for one in self._connections if one.is_usable), None)

    async def connection(self) -> Connection:
        """Return a usable connection, dialing if necessary. Raises the dial error."""
        with trio.move_on_after(CONNECT_TIMEOUT_S):
            while (found := self.usable()) is None:
                attempt = self._attempt
                if attempt is None:
                    self._spawn(self._run_attempt)  # If this raises, no later caller may wait for the attempt.
                    attempt = self._attempt = _Attempt()
                self._changed = trio.Event() if self._changed.is_set() else self._changed
                await self._changed.wait()
                if attempt.error is not None and self.usable() is None:
                    raise attempt.error
            return found
        raise NodeUnreachableError(f"{self.node} did not respond within {CONNECT_TIMEOUT_S:g} s")

    async def _run_attempt(self) -> None:
        attempt = self._attempt
        assert attempt is not None, "dial started without an attempt"
        try:
            with trio.move_on_after(CONNECT_TIMEOUT_S) as scope:
                await self._dial(self.node)
            if scope.cancelled_caught:
                attempt.error = NodeUnreachableError(f"{self.node} did not respond within {CONNECT_TIMEOUT_S:g} s")
        except OrcaError as error:
            attempt.error = error
        finally:
            self._attempt = None
            if attempt.error is not None:
                self.last_error = attempt.error.message
            self._changed.set()

    def adopt(self, connection: Connection) -> None:
        """Add an established connection. After simultaneous dials, both sides keep the same one."""
        for other in self._connections:
            if not other.is_usable:
                continue
            if other.boot != connection.boot or other.is_dialler == connection.is_dialler:
                other.close(ConflictError("replaced by a newer connection from the same side"))
        self._connections.append(connection)
        self._connections.sort(key=self._rank)
        best = self._connections[0]
        if best is connection:
            self.settle(best)
        else:
            best.post(Ping())  # it may be dead, in which case the new one is kept
        self._changed.set()
        self._adopted.set()

    async def wait_connected(self) -> None:
        """Wait for the next connection, dialed by either side."""
        if self._adopted.is_set():
            self._adopted = trio.Event()
        await self._adopted.wait()

    def _rank(self, connection: Connection) -> tuple[bool, bool]:
        """Return the sort key: usable connections first, then the one dialed by the smaller id."""
        return (not connection.is_usable, connection.is_dialler != (self._own < self.node))

    def settle(self, alive: Connection) -> None:
        """Drain the other connections if `alive`, which has just responded, is the preferred one."""
        if self._connections and alive is self._connections[0] and alive.is_usable:
            for other in self._connections[1:]:
                other.drain("duplicate connection between the two nodes")

    def retire(self, connection: Connection) -> None:
        """Stop using `connection` for new streams."""
        if connection.session.is_closed and connection in self._connections:
            self._connections.remove(connection)
        self._connections.sort(key=self._rank)


class RaftLink:
    """Sends Raft messages to one peer in order, over one stream at a time.

    The queue is bounded and drops the oldest messages first, because newer Raft messages usually supersede them.
    """

    def __init__(self, peer: Peer, *, jitter: Callable[[float], float], unreachable: Callable[[NodeId], None]) -> None:
        self.scope = trio.CancelScope()
        self._peer = peer
        self._jitter = jitter
        self._unreachable = unreachable
        self._waiting: deque[bytes] = deque()
        self._waiting_bytes = 0
        self._wake = trio.Event()
        self._connection: Connection | None = None
        self._failures = 0

    def put(self, message: bytes) -> None:
        """Queue `message` for the next `flush`, or for when a connection is established."""
        self._waiting.append(message)
        self._waiting_bytes += len(message)
        while len(self._waiting) > LINK_MESSAGES_MAX or self._waiting_bytes > LINK_BYTES_MAX:
            self._waiting_bytes -= len(self._waiting.popleft())
        if self._connection is None:
            self._wake.set()

    def flush(self) -> None:
        """Send the queued messages now if the connection is idle."""
        if self._waiting and self._connection is not None:
            self._connection.flush()

    def take(self) -> bytes:
        """Remove a batch of messages and return it as frames; empty if there are none."""
        frames: list[bytes] = []
        size = 0
        while self._waiting and size < LINK_BATCH_BYTES:
            message = self._waiting.popleft()
            size += len(message)
            frames.append(encode_frame(message))
        self._waiting_bytes -= size
        return b"".join(frames)

    async def run(self) -> None:
        """Send until cancelled."""
        with self.scope:
            while True:
                await self._wait()
                try:
                    stream, carrier = await self._begin()
                except OrcaError as error:
                    await self._back_off(error.message)
                    continue
                self._connection = carrier
                try:
                    await stream.over.wait()
                finally:
                    self._connection = None
                    carrier.detach_raft(stream)
                if carrier.error is None and carrier.session.is_draining:
                    continue  # continue on the other connection without backoff
                await self._back_off(carrier.error.message if carrier.error else "the peer closed the stream")

    async def _begin(self) -> tuple[MeshStream, Connection]:
        carrier = await self._peer.connection()
        stream = carrier.attach_raft(self)
        self._failures = 0
        return stream, carrier

    async def _wait(self) -> None:
        while not self._waiting:
            self._wake = trio.Event()
            await self._wake.wait()

    async def _back_off(self, why: str) -> None:
        """Back off with jitter, or until the peer connects, then drop the stale messages."""
        if not self._failures:
            _log.info("peer is unreachable", peer=self._peer.node, reason=why)
        self._failures += 1
        self._unreachable(self._peer.node)
        with trio.move_on_after(self._jitter(RETRY.delay_s(self._failures))):
            await self._peer.wait_connected()  # an incoming connection ends the backoff
        self._waiting.clear()
        self._waiting_bytes = 0
