"""Ordered messages and socket passing between two processes of a node."""

import socket
from collections import deque
from contextlib import suppress
from typing import Any, Final

import msgspec
import structlog
import trio

from node.core.network.framing import FrameReader, encode_frame
from orca.errors import UNREADABLE, PeerProtocolError

_log = structlog.get_logger("orca.proxy")

_BYTES: Final = 64 * 1024
_SOCKETS_MAX: Final = 64


class Channel[Received]:
    """One end of a channel; `kind` is the type of incoming messages.

    The two ends can differ in version if Orca was upgraded while the node was running. An undecodable message is then
    treated as a closed channel.
    """

    def __init__(self, bare: socket.socket, kind: Any) -> None:
        bare.setblocking(False)
        self._bare = bare
        self._decoder: msgspec.msgpack.Decoder[Received] = msgspec.msgpack.Decoder(kind)
        self._encoder = msgspec.msgpack.Encoder()
        self._reader = FrameReader()
        self._frames: deque[bytes] = deque()
        self._sockets: deque[socket.socket] = deque()
        self._unsent: deque[tuple[bytes, tuple[socket.socket, ...]]] = deque()
        self._has_output = trio.Event()

    def send(self, message: msgspec.Struct, *sockets: socket.socket) -> None:
        """Queue `message` and `sockets` for sending; the sockets are then closed in this process."""
        payload = encode_frame(self._encoder.encode(message))
        if not (sockets or self._unsent):
            with suppress(OSError):  # `write` deals with it. Waking that task would delay each confirmation.
                payload = payload[self._bare.send(payload) :]
        if payload:
            self._unsent.append((payload, sockets))
            self._has_output.set()

    async def write(self) -> None:
        """Send until cancelled or until the other end closes."""
        try:
            while True:
                await self._has_output.wait()
                self._has_output = trio.Event()
                while self._unsent:
                    await self._write_one(*self._unsent[0])
                    self._unsent.popleft()
        except OSError:
            return

    async def _write_one(self, payload: bytes, sockets: tuple[socket.socket, ...]) -> None:
        rest, numbers = memoryview(payload), [one.fileno() for one in sockets]
        try:
            while rest:
                try:
                    sent = socket.send_fds(self._bare, [rest], numbers) if numbers else self._bare.send(rest)
                except BlockingIOError:
                    await trio.lowlevel.wait_writable(self._bare)
                    continue
                rest, numbers = rest[sent:], []
        finally:
            for one in sockets:
                one.close()

    async def receive(self) -> Received | None:
        """Return the next message, or None if the other end has closed."""
        while not self._frames:
            try:
                data, numbers, _, _ = socket.recv_fds(self._bare, _BYTES, _SOCKETS_MAX, socket.MSG_CMSG_CLOEXEC)
            except BlockingIOError:
                await trio.lowlevel.wait_readable(self._bare)
                continue
            except OSError:
                return None
            if not data:
                return None
            self._sockets.extend(socket.socket(fileno=one) for one in numbers)
            try:
                self._frames.extend(self._reader.feed(data))
            except PeerProtocolError as error:
                _log_invalid_message(error)
                return None
        try:
            return self._decoder.decode(self._frames.popleft())
        except UNREADABLE as error:
            _log_invalid_message(error)
            return None

    def take_sockets(self, count: int) -> list[socket.socket]:
        """Take the sockets that came with the last message."""
        return [self._sockets.popleft() for _ in range(count)]

    def take_socket(self) -> socket.socket:
        """Take the next socket that came with the last message, as a non-blocking one."""
        taken = self._sockets.popleft()
        taken.setblocking(False)
        taken.set_inheritable(False)
        return taken

    def close(self) -> None:
        """Close the channel and any sockets still queued."""
        for one in (*self._sockets, *(one for _, sockets in self._unsent for one in sockets)):
            one.close()
        self._sockets.clear()
        self._unsent.clear()
        self._bare.close()


def _log_invalid_message(error: Exception) -> None:
    _log.error(
        "invalid message between two processes of a node; check that both run the same release", reason=str(error)
    )
