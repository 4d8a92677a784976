"""Carry many connections over one SSH session.

Both ends run this file. The client sends its text to the host's Python, so it uses only the standard library and
works with a node of any release. SSH's own forwarding cannot reach a socket through sudo, and sshd allows only ten
sessions per connection.

A frame is a kind, a channel number, a length and that many bytes. Each channel has a window, so that a connection whose
reader is slow neither blocks the others nor fills the memory.
"""

from __future__ import annotations

import contextlib
import os
import queue
import socket
import struct
import sys
import threading
from collections.abc import Callable
from pathlib import Path

GREETING = b"orca-ssh-multiplexer\n"
_HEADER = struct.Struct("!BII")
_OPEN, _DATA, _ACK, _CLOSE = range(4)
_CHUNK_BYTES = 64 * 1024
_WINDOW_CHUNKS = 128


class _Channel:
    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.inbox: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self.window = threading.Semaphore(_WINDOW_CHUNKS)


class Multiplexer:
    """One end of a session. `read(n)` returns fewer bytes only at the end, and `write` sends all of its bytes."""

    def __init__(self, read: Callable[[int], bytes], write: Callable[[bytes], object]) -> None:
        self._read = read
        self._write = write
        self._writing = threading.Lock()
        self._channels: dict[int, _Channel] = {}
        self._opened = 0
        self._has_ended = False

    def open(self, connection: socket.socket) -> None:
        """Forward `connection`. It first receives a line: empty, or the reason why the other end cannot connect."""
        self._opened += 1
        channel = self._channels[self._opened] = _Channel(connection)
        if self._has_ended:
            channel.inbox.put(b"")
        self._send(_OPEN, self._opened)
        threading.Thread(target=self._serve, args=(self._opened, channel), daemon=True).start()

    def run(self, connect: Callable[[], socket.socket] | None = None) -> None:
        """Dispatch frames until the session ends. With `connect`, the other end may open connections."""
        with contextlib.suppress(OSError):
            while len(header := self._read(_HEADER.size)) == _HEADER.size:
                kind, number, size = _HEADER.unpack(header)
                if size > _CHUNK_BYTES:
                    break
                chunk, channel = self._read(size), self._channels.get(number)
                if kind == _OPEN and connect is not None:
                    self._accept(number, connect)
                elif channel is not None and kind == _ACK:
                    channel.window.release()
                elif channel is not None:
                    channel.inbox.put(chunk)  # empty for _CLOSE
        self._has_ended = True
        for channel in list(self._channels.values()):
            channel.inbox.put(b"")

    def _accept(self, number: int, connect: Callable[[], socket.socket]) -> None:
        try:
            connection = connect()
        except OSError as error:
            self._send(_DATA, number, f"{error}\n".encode())
            self._send(_CLOSE, number)
            return
        connection.setblocking(True)
        channel = self._channels[number] = _Channel(connection)
        self._send(_DATA, number, b"\n")
        threading.Thread(target=self._serve, args=(number, channel), daemon=True).start()

    def _serve(self, number: int, channel: _Channel) -> None:
        """Deliver the other end's data until it closes."""
        sender = threading.Thread(target=self._forward, args=(number, channel), daemon=True)
        sender.start()
        while chunk := channel.inbox.get():
            with contextlib.suppress(OSError):  # `_forward` reports the close, after the rest of an early response
                channel.connection.sendall(chunk)
            self._send(_ACK, number)
        with contextlib.suppress(OSError):
            channel.connection.shutdown(socket.SHUT_RDWR)
        del self._channels[number]
        channel.window.release()
        sender.join()
        channel.connection.close()

    def _forward(self, number: int, channel: _Channel) -> None:
        with contextlib.suppress(OSError):
            while (chunk := channel.connection.recv(_CHUNK_BYTES)) and number in self._channels:
                channel.window.acquire()
                self._send(_DATA, number, chunk)
        self._send(_CLOSE, number)

    def _send(self, kind: int, number: int, chunk: bytes = b"") -> None:
        with self._writing, contextlib.suppress(OSError):  # `run` notices that the session has ended
            self._write(_HEADER.pack(kind, number, len(chunk)) + chunk)


def _connect_to_node(socket_path: str, port: str = "") -> socket.socket:
    """Connect to the socket or, without permission for it, to the loopback `port`, which admits the admin group."""
    connection = socket.socket(socket.AF_UNIX)
    try:
        os.chdir(Path(socket_path).parent)  # the whole path may not fit a socket address
        connection.setblocking(False)  # fail if the backlog of a hung node is full
        connection.connect(Path(socket_path).name)
    except OSError as error:
        connection.close()
        if not (port and isinstance(error, PermissionError)):
            raise OSError(f"cannot open {socket_path} ({error.strerror})") from error
        connection = socket.create_connection(("127.0.0.1", int(port)), 3)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _write_stdout(chunk: bytes) -> None:
    while chunk:
        chunk = chunk[os.write(1, chunk) :]


if __name__ == "__main__":
    _write_stdout(GREETING)
    Multiplexer(sys.stdin.buffer.read, _write_stdout).run(lambda: _connect_to_node(*sys.argv[1:]))
