"""A peer connection on trio: runs a session over TLS and a handler for each incoming stream."""

from collections.abc import Awaitable, Callable
from typing import Final, Protocol, assert_never

import structlog
import trio

from node.mesh.release_check import SUPPORTED_PROTOCOL_VERSION, too_old_error
from node.mesh.session import (
    Accepted,
    Arrived,
    Broken,
    Closed,
    Drain,
    Draining,
    Effect,
    Ended,
    Established,
    Event,
    Leave,
    Limits,
    Open,
    Opened,
    OpenRefused,
    Received,
    RoomMade,
    RoundTrip,
    Send,
    Session,
    Stopped,
    StreamId,
    Tick,
    Writable,
    Write,
)
from node.mesh.stream_purpose import Purpose
from node.mesh.streams import MeshStream, error_of
from node.mesh.tls_socket import TlsPipe
from node.mesh.write_batching import BatchSizer
from orca.errors import NodeUnreachableError, OrcaError
from orca.model.ids import NodeId
from orca.model.units import Instant

_log = structlog.get_logger("orca.mesh")
LARGE_BYTES: Final = 16 * 1024
"""Smaller writes fit in the kernel immediately; waiting for writability would double a heartbeat's cost."""
URGENT_QUEUE_BYTES: Final = 64 * 1024
"""Raft bytes queued in the session; the rest stays in the link, where the oldest can be dropped."""
LINGER_S: Final = 1.0
"""Time for the peer to read the close reason."""

Serve = Callable[[NodeId, MeshStream, bytes], Awaitable[None]]


class UrgentSource(Protocol):
    """A queue of outgoing Raft messages."""

    def take(self) -> bytes:
        """Remove and return queued frames; empty if there are none."""
        ...


class ConnectionWatcher(Protocol):
    """Receives a connection's lifecycle events."""

    def handler_for(self, purpose: str) -> tuple[Purpose, Serve] | None:
        """Return the local handler for `purpose`, if any."""
        ...

    def established(self, connection: Connection) -> None:
        """Handle a completed HELLO exchange with a peer of a supported release."""
        ...

    def too_old(self, connection: Connection) -> None:
        """Handle a connection that is about to be closed because of the peer's release."""
        ...

    def measured(self, connection: Connection) -> None:
        """Handle a ping reply."""
        ...

    def retired(self, connection: Connection) -> None:
        """Handle a connection that accepts no new streams."""
        ...


def now() -> Instant:
    """Return the current trio time."""
    return Instant(trio.current_time())


class Connection:
    """A session with its TLS transport and streams. `certificate` is the peer's certificate."""

    def __init__(
        self, pipe: TlsPipe, peer: NodeId, boot: bytes, limits: Limits, *, is_dialler: bool, watcher: ConnectionWatcher
    ) -> None:
        self.peer = peer
        self.is_dialler = is_dialler
        self.certificate = pipe.certificate or b""
        self.boot = b""
        """The boot id of the peer's process, which changes on restart."""
        self.version = 0
        self.settled = trio.Event()
        """Set once the connection is established or closed."""
        self.error: OrcaError | None = None
        """The reason it was closed."""
        self.is_closed_by_peer = False
        """Whether the peer closed it."""
        self.began_at = now()
        self.session = Session(is_dialler=is_dialler, now=self.began_at, hello=limits.hello(boot), limits=limits)
        self.queue_bytes = limits.queue_bytes
        self._pipe = pipe
        self._watcher = watcher
        self._streams: dict[StreamId, MeshStream] = {}
        self._nursery: trio.Nursery | None = None
        self._wake = trio.Event()
        self._is_writer_idle = False
        self._batch_sizer = BatchSizer()
        self._urgent: tuple[UrgentSource, MeshStream] | None = None
        self._last_opened: StreamId | OpenRefused = OpenRefused(code="", message="")

    @property
    def is_usable(self) -> bool:
        """Whether streams can be opened."""
        return self.session.is_established and not self.session.is_draining

    # ------------------------------------------------------------------ public interface

    def open(self, purpose: Purpose, subject: bytes = b"") -> MeshStream:
        """Open a stream. Raises NotAvailableError if the peer's limits allow no more."""
        gives_way = purpose is Purpose.TUNNEL
        self.post(Open(purpose=purpose.value, subject=subject, priority=purpose.priority, gives_way=gives_way))
        answer = self._last_opened
        if isinstance(answer, OpenRefused):
            raise error_of(answer.code, f"{self.peer}: {answer.message}")
        return self._add(answer)

    def _add(self, number: StreamId) -> MeshStream:
        stream = self._streams[number] = MeshStream(number, self)
        return stream

    def attach_raft(self, source: UrgentSource) -> MeshStream:
        """Start sending Raft messages from `source`, and return their stream."""
        stream = self.open(Purpose.RAFT)
        self._urgent = (source, stream)
        self.wake()
        return stream

    def detach_raft(self, stream: MeshStream) -> None:
        """Stop sending Raft messages on `stream`."""
        if self._urgent is not None and self._urgent[1] is stream:
            self._urgent = None
        stream.release()

    def post(self, event: Event) -> None:
        """Feed `event` to the session and perform the resulting effects."""
        for effect in self.session.step(event, now()):
            self._perform(effect)
        if self.session.has_output:
            self.wake()

    def wake(self) -> None:
        """Wake the writer; data queued before it runs is sent in the same batch."""
        if self._is_writer_idle:
            self._wake.set()

    def send(self, stream: StreamId, data: bytes) -> int:
        """Queue `data` and return the bytes still queued on `stream`.

        Writes immediately if the writer is idle, so that a short message does not wait for a task switch.
        """
        self.session.step(Send(stream=stream, data=data), now())
        self.flush()
        return self.session.queued(stream)

    def flush(self) -> None:
        """Write now if the writer is idle; otherwise urgent data goes first in its next batch."""
        if self._is_writer_idle and not self._pipe.has_unsent:
            try:
                self._produce()
            except OrcaError as error:
                self.fail(error)
            if self._pipe.has_unsent or self.session.has_output:
                self.wake()

    def queued(self, stream: StreamId) -> int:
        """Return the bytes queued on `stream`."""
        return self.session.queued(stream)

    def forget(self, stream: StreamId) -> None:
        """Drop a stream that its user has closed."""
        self._streams.pop(stream, None)

    def drain(self, message: str) -> None:
        """Stop opening streams, and close after the last one ends."""
        self.post(Drain(message=message))

    def close(self, error: OrcaError) -> None:
        """Close immediately and send the reason to the peer."""
        self.post(Leave(code=error.code, message=error.message))

    def fail(self, error: OrcaError) -> None:
        """Close after a transport failure, keeping `error`, such as a certificate rejection, as the reason."""
        self.post(Leave(code=error.code, message=error.message))

    def tick(self, at: Instant) -> None:
        """Run the session's timers if they are due."""
        if self.session.deadline() <= at:
            self.post(Tick())

    # ------------------------------------------------------------------ effects

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Write(parts=parts):
                self._pipe.send(*parts)
            case Accepted():
                self._accept(effect)
            case Opened(stream=number):
                self._last_opened = number
            case OpenRefused():
                self._last_opened = effect
            case Established() | RoundTrip() | Draining() | Closed():
                self._change(effect)
            case _:
                # An earlier effect may have caused the user to release the stream.
                if (stream := self._streams.get(effect.stream)) is not None:
                    self._notify_stream(stream, effect)

    def _notify_stream(self, stream: MeshStream, effect: Arrived | RoomMade | Ended | Broken | Stopped) -> None:
        match effect:
            case Arrived(data=data):
                stream.arrived(data)
            case RoomMade():
                stream.on_writable()
            case Ended():
                stream.finished()
            case Broken(code=code, message=message):
                stream.broke(error_of(code, message))
            case Stopped(code=code, message=message):
                stream.stopped(error_of(code, message))
            case _:
                assert_never(effect)

    def _change(self, effect: Established | RoundTrip | Draining | Closed) -> None:
        """Perform an effect that concerns the whole connection."""
        match effect:
            case Established(version=version, boot=boot):
                self.version, self.boot = version, boot
                if version < SUPPORTED_PROTOCOL_VERSION:
                    self._watcher.too_old(self)
                    self.close(too_old_error(self.peer))
                else:
                    self._watcher.established(self)
                    self.settled.set()
            case RoundTrip():
                self._watcher.measured(self)
            case Draining():
                self._end_urgent()
                self._watcher.retired(self)
            case Closed(code=code, message=message, is_ours=is_ours):
                self.error, self.is_closed_by_peer = error_of(code, message), not is_ours
                self._urgent = None
                self.settled.set()
                self._watcher.retired(self)
                if self._nursery is not None:
                    self._nursery.cancel_scope.cancel()
            case _:
                assert_never(effect)

    def _end_urgent(self) -> None:
        """Release the Raft stream so that messages move to another connection."""
        if self._urgent is not None:
            _, stream = self._urgent
            self._urgent = None
            stream.release()

    def _accept(self, opened: Accepted) -> None:
        if self.version < SUPPORTED_PROTOCOL_VERSION:  # the stream came together with the HELLO
            return
        stream = self._add(opened.stream)
        found = self._watcher.handler_for(opened.purpose)
        if found is None or found[0].priority != opened.priority or self._nursery is None:
            stream.abort(error_of("not_available", f"this node does not serve {opened.purpose!r}"))
            return
        self._nursery.start_soon(self._serve, found[1], stream, opened.subject)

    async def _serve(self, serve: Serve, stream: MeshStream, subject: bytes) -> None:
        """Run the handler for one incoming stream; its errors abort only that stream."""
        try:
            await serve(self.peer, stream, subject)
        except OrcaError as error:
            _log.debug("mesh stream failed", peer=self.peer, reason=error.message)
            stream.abort(error)
        except (OSError, trio.BrokenResourceError) as error:
            _log.debug("mesh stream failed", peer=self.peer, reason=str(error))
            stream.abort(NodeUnreachableError("the handler lost its connection"))
        except BaseException:
            # Abort, because a clean end would make truncated data look complete.
            stream.abort(NodeUnreachableError("the peer is shutting down"))
            raise
        finally:
            stream.release()

    # ------------------------------------------------------------------ transport

    async def run(self) -> None:
        """Read and write until the session closes; peer and network errors are never raised."""
        try:
            if not self.session.is_closed:
                async with trio.open_nursery() as nursery:
                    self._nursery = nursery
                    nursery.start_soon(self._read)
                    nursery.start_soon(self._write)
        finally:
            self._nursery = None
            if not self.session.is_closed:
                self.close(NodeUnreachableError("the peer is shutting down"))
            with trio.move_on_after(LINGER_S, shield=True):
                await self._linger()
            self._pipe.close()

    async def _read(self) -> None:
        try:
            while (data := self._pipe.receive()) is not None:
                if data:
                    self.post(Received(data=data))
                await trio.lowlevel.wait_readable(self._pipe.socket)
            self.fail(NodeUnreachableError("the peer closed the connection"))
        except OrcaError as error:
            self.fail(error)

    async def _write(self) -> None:
        try:
            while not self.session.is_closed:
                if self._pipe.has_unsent:
                    await trio.lowlevel.wait_writable(self._pipe.socket)
                    self._pipe.flush()
                elif (size := self._produce()) is not None:
                    if size >= LARGE_BYTES or self.session.has_output:
                        # Wait for the kernel to send most of it, so that new urgent data can go next.
                        began_at = now()
                        await trio.lowlevel.wait_writable(self._pipe.socket)
                        self._batch_sizer.record(size, now() - began_at)
                        self._pipe.flush()
                else:
                    self._is_writer_idle, self._wake = True, trio.Event()
                    await self._wake.wait()
                    self._is_writer_idle = False
        except OrcaError as error:
            self.fail(error)

    def _produce(self) -> int | None:
        """Write the next batch and return its size, or None if there is nothing to send."""
        if self._urgent is not None:
            source, stream = self._urgent
            if self.session.queued(stream.number) < URGENT_QUEUE_BYTES and (data := source.take()):
                self.session.step(Send(stream=stream.number, data=data), now())
        if not self.session.has_output:
            return None
        size = 0
        for effect in self.session.step(Writable(bytes_max=self._batch_sizer.batch_bytes), now()):
            size += effect.size if isinstance(effect, Write) else 0
            self._perform(effect)
        return size

    async def _linger(self) -> None:
        """Flush the final frames and let the peer read them before closing."""
        try:
            await self._pipe.drain()
            while self.session.has_output:
                self._produce()
                await self._pipe.drain()
            self._pipe.shut_down()
            while self._pipe.receive() is not None:
                await trio.lowlevel.wait_readable(self._pipe.socket)
        except OrcaError:
            return  # already disconnected
