"""Requests that the proxy in this process submits by direct call instead of over a connection."""

import socket
from collections.abc import Callable
from typing import Final

from node.runtime.wasm.guest_output_channel import Sink
from node.runtime.wasm.wagi import Headers, Request

RESPONSE_BYTES_MAX: Final = 64 * 1024
"""Longer responses need a connection, which provides backpressure."""


class InProcessRequest:
    """An in-process request whose guest is running.

    `hear` is called once, on the event loop. Either `response` is then complete, or it is large, slow or an error page
    and the caller must supply a connection with `continue_on`. `end` and `relay` are callbacks of the listener.
    """

    def __init__(
        self, sink: Sink, hear: Callable[[], None], end: Callable[[], None], relay: Callable[[socket.socket], None]
    ) -> None:
        self.response: bytes | None = None
        self._sink = sink
        self._hear = hear
        self._end = end
        self._relay = relay
        self._is_relayed = False

    def on_output(self) -> None:
        """Handle a guest that has finished or produced output to stream. Runs on the event loop."""
        if self._is_relayed:
            return
        whole = self._sink.composed
        if whole is not None and self._sink.outcome is not None and len(whole) <= RESPONSE_BYTES_MAX:
            self.response = whole
            self._end()
        self._hear()

    def continue_on(self, connected: socket.socket) -> None:
        """Send the whole response over `connected`."""
        self._is_relayed = True
        self._relay(connected)


def read_request(head: bytes, body: bytes, port: int) -> Request:
    """Parse a request from a `head` that the proxy serialized."""
    first, *lines = head.removesuffix(b"\r\n\r\n").split(b"\r\n")
    method, target, _ = first.split(b" ")
    headers: Headers = []
    for line in lines:
        name, _, value = line.partition(b": ")
        headers.append((name.lower(), value))
    return Request(
        method=method.decode("ascii"), target=target, http_version="1.1", headers=headers, body=body, local_port=port
    )
