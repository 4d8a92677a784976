"""The TCP addresses on which a container listens."""

import re
from collections.abc import Iterable
from typing import Final

import msgspec

_NOTE: Final = "; the container listens on "
_ADDRESS: Final = re.compile(r"\[?([0-9a-f.:]+?)\]?:(\d{1,5})(?=,|;| |$)")


class Listener(msgspec.Struct, frozen=True, kw_only=True):
    """A listening TCP socket. `has_backlog` means that connections wait for the program to accept them."""

    host: str
    port: int
    has_backlog: bool = False

    @property
    def is_loopback(self) -> bool:
        """Whether only the container itself can connect to it."""
        return self.host.startswith("127.") or self.host == "::1"

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def listeners_note(listeners: Iterable[Listener]) -> str:
    """Return the text that a failed health check appends to its message."""
    return _NOTE + ", ".join(map(str, listeners))


def noted_listeners(message: str) -> tuple[Listener, ...]:
    """Return the listeners in a message that contains a `listeners_note`."""
    addresses = re.split(r"[;(]", message.partition(_NOTE)[2], maxsplit=1)[0]
    return tuple(Listener(host=host, port=int(port)) for host, port in _ADDRESS.findall(addresses))
