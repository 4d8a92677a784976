"""A way between two processes on which one of them dies at a moment that a test chooses."""

import contextlib
import select
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Final

JOIN: Final = (
    "the newcomer begins",
    "the member shows its certificate",
    "the connection is sealed",
    "the member offers its cluster",
    "the newcomer shows the token",
    "the member lets it in",
)
"""What passes in a join, each time that the other side speaks: all that can be told apart from outside of TLS."""


class Relay:
    """Passes on what comes to `port`, to `target`. Each time that the other side begins to speak is a step.

    When step `at` begins, `strike` is called instead of passing it on, once; then the connection is gone.
    """

    def __init__(self, target: tuple[str, int]) -> None:
        self.steps = 0
        """Of the last connection."""
        self.at = 0
        """From 1 on; 0: never."""
        self.strike: Callable[[], None] = lambda: None
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]

    def run(self) -> None:
        """One connection after the other, until the listener is closed."""
        while True:
            try:
                near, _ = self._listener.accept()
            except OSError:
                return
            with near, contextlib.suppress(OSError), socket.create_connection(self._target, timeout=10) as far:
                self._pass_on(near, far)

    def _pass_on(self, near: socket.socket, far: socket.socket) -> None:
        self.steps, speaker = 0, None
        while True:
            for source in select.select([near, far], [], [])[0]:
                data = source.recv(65536)
                if not data:
                    return
                if source is not speaker:
                    speaker = source
                    self.steps += 1
                if self.steps == self.at:
                    self.at = 0
                    self.strike()
                    return
                (far if source is near else near).sendall(data)

    def close(self) -> None:
        """Take nobody any more."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


@contextlib.contextmanager
def relay_to(host: str, port: int) -> Iterator[Relay]:
    """A relay to `host` and `port` that runs."""
    relay = Relay((host, port))
    thread = threading.Thread(target=relay.run, daemon=True)
    thread.start()
    try:
        yield relay
    finally:
        relay.close()
        thread.join(15)
