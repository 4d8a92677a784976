"""Move one direction of a connection from one socket to the other, without keeping any of it in this process."""

import errno
import fcntl
import socket
import struct
import sys
import termios
from contextlib import suppress
from typing import Final

from node.proxy.transport.epoll_reactor import BROKEN, ENDED, Reactor
from node.proxy.transport.splice_pipes import Pipe, PipePool

SPLICE_BYTES_MIN: Final = 16 * 1024
"""A copy is cheaper for less than this."""
COPY_BYTES_MAX: Final = 128 * 1024
TURN_BYTES_MAX: Final = 4 * 2**20
"""After so much, a download lets the other connections have a turn."""
PIPE_BYTES: Final = 2**20
BLOCKED_PIPES_MAX: Final = 64
"""A pipe stays with a flow whose reader is slow. Beyond this number, flows copy, which needs no descriptor."""
KEEP_ALIVE_AFTER_S: Final = 300
_TCP_NOTSENT_LOWAT: Final = 25
_SIOCATMARK: Final = 0x8905
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
_FLUSH_ON_CLOSE: Final = struct.pack("ii", 0, 0)


class Endpoint:
    """One socket of a connection. Once it `has_ended`, all that it will ever receive is in its buffer."""

    __slots__ = ("error", "fd", "has_ended", "is_muted", "socket")

    def __init__(self, connected: socket.socket) -> None:
        self.socket = connected
        self.fd = connected.fileno()
        self.has_ended = False
        self.error = 0
        self.is_muted = False

        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connected.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, 0)  # trio's limit would slow uploads
        # Otherwise the kernel counts the unread bytes only up to an urgent one.
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, 1)
        # This host answers the probes of the two sides, so it must find a peer that has vanished for them.
        idle_s = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)  # a link has a shorter time already
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, min(idle_s, KEEP_ALIVE_AFTER_S))
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        reset_on_close(connected)

    def on_event(self, mask: int) -> None:
        """Note the end or the error that an epoll event reports."""
        if mask & (ENDED | BROKEN):
            self.has_ended = True
        if mask & BROKEN:
            self.on_error(self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))

    def on_error(self, number: int | None) -> None:
        """Keep the first error. The kernel reports it only once, and the socket then looks closed in good order."""
        if number and not self.error:
            self.error = number
            self.has_ended = True

    @property
    def was_cut_off(self) -> bool:
        """Whether the peer's stream ended in a failure. EPIPE means that its reset came after an orderly end."""
        return self.error not in {0, errno.EPIPE}

    def set_muted(self, *, is_muted: bool) -> None:
        """Tell the kernel whether bytes are left unread on purpose.

        Otherwise it delays their acknowledgement, and the sender stalls as soon as its own buffer is full.
        """
        self.is_muted = is_muted
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVLOWAT, 2**30 if is_muted else 1)

    def unread_bytes(self) -> int:
        """Return how much has arrived, and waits in the socket. It can still be read after a reset."""
        return self._ask(termios.FIONREAD)

    def unacknowledged_bytes(self) -> int:
        """Return how much of what was sent a reset would discard."""
        return 0 if self.error else self._ask(termios.TIOCOUTQ)

    def is_at_urgent_byte(self) -> bool:
        """Return whether the next byte was sent as urgent data."""
        return bool(self._ask(_SIOCATMARK))

    def close(self, *, is_orderly: bool) -> None:
        """Close the socket. If that `is_orderly`, the kernel still sends what it has."""
        if is_orderly:
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _FLUSH_ON_CLOSE)
        self.socket.close()

    def _ask(self, request: int) -> int:
        return int.from_bytes(fcntl.ioctl(self.fd, request, bytes(4)), sys.byteorder)


def reset_on_close(connected: socket.socket) -> None:
    """Make every close a reset, also that of a crash. A client may take an orderly close for a success."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)


class Plumbing:
    """What the flows of one gate share."""

    def __init__(self, reactor: Reactor) -> None:
        self.reactor = reactor
        self.pipes = PipePool(PIPE_BYTES)
        self.blocked: dict[Flow, Pipe] = {}


class Flow:
    """The bytes from `source` to `sink`, which are counted from the start of the stream.

    They move up to `released_bytes`. This class releases them as they arrive; see `holding` for those that do not.
    """

    __slots__ = ("_plumbing", "is_done", "is_end_released", "moved_bytes", "released_bytes", "sink", "source")

    def __init__(self, source: Endpoint, sink: Endpoint, plumbing: Plumbing) -> None:
        self.source = source
        self.sink = sink
        self._plumbing = plumbing
        self.moved_bytes = 0
        self.released_bytes = 0
        self.is_end_released = False
        self.is_done = False

    @property
    def is_waiting(self) -> bool:
        """Whether the flow waits for a standby."""
        return False

    @property
    def has_backlog(self) -> bool:
        """Whether released bytes wait for room in the sink."""
        return self.moved_bytes < self.released_bytes or self in self._plumbing.blocked

    def advance(self) -> None:
        """Move what can be moved now. Raises OSError if the source fails to give what it has."""
        self.is_end_released = self.source.has_ended
        self.released_bytes = self.moved_bytes + self.source.unread_bytes()
        self._move_released()

    def stop(self) -> None:
        """Give up whatever has not been moved."""
        self.is_done = True
        if pipe := self._plumbing.blocked.pop(self, None):
            pipe.close()

    def _move_released(self) -> None:
        try:
            has_moved_all = self._take_turn()
        except BlockingIOError:
            return  # The sink reports when it has room again.

        if self.sink.error:
            self.stop()
        elif not has_moved_all:
            self._plumbing.reactor.rewatch(self.sink.fd, wants_input=not self.sink.is_muted)
        elif self.is_end_released:
            if not self.source.was_cut_off:
                with suppress(OSError):  # its reset is about to be reported
                    self.sink.socket.shutdown(socket.SHUT_WR)
            self.stop()

    def _take_turn(self) -> bool:
        """Return whether everything that is released has been moved. Raises BlockingIOError if the sink is full."""
        if pipe := self._plumbing.blocked.pop(self, None):
            self._empty(pipe)

        goal_bytes = min(self.released_bytes, self.moved_bytes + TURN_BYTES_MAX)
        while self.moved_bytes < goal_bytes and not self.sink.error:
            wanted_bytes = goal_bytes - self.moved_bytes
            if wanted_bytes < SPLICE_BYTES_MIN or not self._splice(wanted_bytes):
                self._copy(min(wanted_bytes, COPY_BYTES_MAX))
        return self.moved_bytes == self.released_bytes

    def _splice(self, bytes_max: int) -> bool:
        """Move some bytes through a pipe. Return False without a pipe, or at an urgent byte, where splicing stops."""
        plumbing = self._plumbing
        if len(plumbing.blocked) >= BLOCKED_PIPES_MAX or self.source.is_at_urgent_byte():
            return False
        pipe = plumbing.pipes.take()
        if pipe is None:
            return False

        taken_bytes = 0
        with suppress(OSError):  # the copy reports it
            taken_bytes = pipe.fill_from(self.source.fd, bytes_max)
        self.moved_bytes += taken_bytes
        self._empty(pipe)
        return taken_bytes > 0

    def _empty(self, pipe: Pipe) -> None:
        try:
            pipe.empty_into(self.sink.fd)
        except BlockingIOError:
            self._plumbing.blocked[self] = pipe
            raise
        except OSError as error:
            self.sink.on_error(error.errno)
        self._plumbing.pipes.put(pipe)

    def _copy(self, bytes_max: int) -> None:
        """Take from the source only what the sink has accepted, so that a slow reader costs no memory here."""
        is_urgent = self.source.is_at_urgent_byte()
        piece = self.source.socket.recv(1 if is_urgent else bytes_max, socket.MSG_PEEK)
        if not piece:
            raise ConnectionAbortedError("the kernel has discarded bytes that it had received")

        try:
            sent_bytes = self.sink.socket.send(piece, socket.MSG_OOB if is_urgent else 0)
        except BlockingIOError:
            raise
        except OSError as error:
            self.sink.on_error(error.errno)
            return
        self.source.socket.recv(sent_bytes)
        self.moved_bytes += sent_bytes
