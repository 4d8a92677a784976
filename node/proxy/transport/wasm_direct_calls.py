"""Direct calls from the fast path to WebAssembly replicas in this process, bypassing the kernel.

Such a replica looks like any other connection, so drains, limits and errors need no special cases. A real connection is
created only when needed: the response is large or streamed, or the request moves to the slow path.
"""

import socket
from collections.abc import Callable, Mapping
from typing import Final, Protocol, cast

from node.proxy.errors import UpstreamLostError
from node.proxy.transport.buffered_socket import BufferedSocket, bare_socket
from node.proxy.transport.epoll_reactor import READABLE, Reactor
from node.proxy.transport.socket_pairs import connection_pair
from orca.model.ids import AllocationId

_HEAD_END: Final = b"\r\n\r\n"


class InProcessRequest(Protocol):
    """A request submitted to an in-process replica."""

    @property
    def response(self) -> bytes | None:
        """The complete response, at most one read long; None while pending or if it needs a connection."""
        ...

    def continue_on(self, connected: socket.socket, /) -> None:
        """Send the response over `connected` instead."""
        ...


class InProcessReplica(Protocol):
    """The call interface of an in-process replica."""

    @property
    def has_capacity(self) -> bool:
        """Whether it can take a call now; otherwise the request must queue on a real connection."""
        ...

    def submit(self, head: bytes, body: bytes, hear: Callable[[], None], /) -> InProcessRequest:
        """Submit a request; `hear` is called once, when the response is ready or needs a connection."""
        ...


type InProcessReplicas = Mapping[AllocationId, InProcessReplica]
"""All in-process replicas, by allocation."""


class InProcessConnection(BufferedSocket):
    """A pseudo-connection to `door` for one request, which must be sent in a single write."""

    def __init__(self, door: InProcessReplica, reactor: Reactor, stall_timeout_s: float) -> None:
        self._inside = _InProcessSocket(door, self._on_response)
        self._reactor = reactor
        # It implements every socket method that BufferedSocket uses.
        super().__init__(cast("socket.socket", self._inside), UpstreamLostError, stall_timeout_s)
        self.may_be_kept = False

    def is_quiet(self) -> bool:
        """Return whether the buffer is empty; the replica never sends unsolicited data."""
        return not self.buffer

    def _on_response(self) -> None:
        if self._inside.has_response:
            self._reactor.inject(self._dispatch, READABLE)
        else:
            self._reactor.watch(self._inside.fileno(), self._dispatch)

    def _dispatch(self, mask: int) -> None:
        if self.user is not None:
            self.user(mask)


class _InProcessSocket:
    """A socket stand-in that opens a real socket only if `fileno` is called while a response is pending."""

    __slots__ = ("_asked", "_door", "_hear", "_real")

    def __init__(self, door: InProcessReplica, hear: Callable[[], None]) -> None:
        self._door = door
        self._hear = hear
        self._asked: InProcessRequest | None = None
        self._real: socket.socket | None = None

    @property
    def has_response(self) -> bool:
        """Whether `recv` would return the response."""
        return self._asked is not None and self._asked.response is not None

    def send(self, payload: bytes | memoryview) -> int:
        if payload:
            head, _, body = bytes(payload).partition(_HEAD_END)
            self._asked = self._door.submit(head, body, self._hear)
        return len(payload)

    def recv(self, bytes_max: int) -> bytes:
        if self._real is not None:
            return self._real.recv(bytes_max)
        if self._asked is None or self._asked.response is None:
            raise BlockingIOError("replica has not responded yet")
        answer, self._asked = self._asked.response, None
        return answer

    def fileno(self) -> int:
        if self._real is None and self._asked is not None and self._asked.response is None:
            self._real, theirs = (bare_socket(one) for one in connection_pair())
            self._asked.continue_on(theirs)
            self._asked = None
        return -1 if self._real is None else self._real.fileno()

    def shutdown(self, how: int) -> None:
        if self.fileno() >= 0 and self._real is not None:
            self._real.shutdown(how)

    def setsockopt(self, level: int, name: int, value: int | bytes) -> None:
        if self._real is not None:
            self._real.setsockopt(level, name, value)

    def close(self) -> None:
        if self._real is not None:
            self._real.close()
