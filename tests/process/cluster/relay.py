"""A TCP relay that kills one of the two processes at a chosen step of their exchange."""

import contextlib
import select
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Final

JOIN: Final = (
    "the newcomer begins",
    "the member presents its certificate",
    "the connection is encrypted",
    "the member offers its cluster",
    "the newcomer presents the token",
    "the member admits it",
)
"""The steps of a join that can be distinguished from outside TLS: one for each change of sender."""


class Relay:
    """Forwards connections from `port` to `target`. Each change of sender begins a step.

    When step `at` begins, the relay calls `on_step` once instead of forwarding, and closes the connection.
    """

    def __init__(self, target: tuple[str, int]) -> None:
        self.steps = 0
        """The number of steps of the last connection."""
        self.at = 0
        """Counted from 1; 0 means never."""
        self.on_step: Callable[[], None] = lambda: None
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]

    def run(self) -> None:
        """Serve one connection at a time until the listener is closed."""
        while True:
            try:
                local, _ = self._listener.accept()
            except OSError:
                return
            with local, contextlib.suppress(OSError), socket.create_connection(self._target, timeout=10) as remote:
                self._pass_on(local, remote)

    def _pass_on(self, local: socket.socket, remote: socket.socket) -> None:
        self.steps, speaker = 0, None
        while True:
            for source in select.select([local, remote], [], [])[0]:
                data = source.recv(65536)
                if not data:
                    return
                if source is not speaker:
                    speaker = source
                    self.steps += 1
                if self.steps == self.at:
                    self.at = 0
                    self.on_step()
                    return
                (remote if source is local else local).sendall(data)

    def close(self) -> None:
        """Stop accepting connections."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()


@contextlib.contextmanager
def relay_to(host: str, port: int) -> Iterator[Relay]:
    """Run a relay to `host` and `port`."""
    relay = Relay((host, port))
    thread = threading.Thread(target=relay.run, daemon=True)
    thread.start()
    try:
        yield relay
    finally:
        relay.close()
        thread.join(15)
