"""Interfaces that the replica driver needs from the rest of the node. No I/O."""

from collections.abc import Awaitable, Callable
from typing import Any, Protocol

from consensus.log_store_interface import LogWrite
from consensus.raft import Message
from consensus.replica import AppliedCommand
from orca.errors import OrcaError
from orca.model.ids import NodeId


class Transport(Protocol):
    """Carries messages between replicas. Never blocks, and may drop messages."""

    def send(self, to: NodeId, message: Message) -> None:
        """Send `message` to `to`; it may be buffered until the next `flush`."""
        ...

    def flush(self) -> None:
        """Send buffered messages now, because the caller is about to wait for its disk."""
        ...


class Listener(Protocol):
    """Callbacks from the driver to the rest of the node. None of them may block."""

    def applied(self, commands: list[AppliedCommand]) -> None:
        """Report that `commands` were applied to the state."""
        ...

    def noted(self, message: str) -> None:
        """Log `message`."""
        ...

    def store_refused(self, reason: str) -> None:
        """Report that the store rejected a write."""
        ...

    def restored(self) -> None:
        """Report that a peer's snapshot replaced the state."""
        ...

    def group_changed(self) -> None:
        """Report that the leader or the Raft membership changed."""
        ...

    def outranked(self, epoch: int) -> None:
        """Report that a new quorum was forced without this node, so its log has diverged."""
        ...


class NullTransport:
    """The transport of a replica that has no peers."""

    def send(self, to: NodeId, message: Message) -> None:
        """Drop the message."""

    def flush(self) -> None:
        """Do nothing."""


class LogReplacement:
    """A request to replace the log: the first write, the error if it failed, and an `end` callback.

    `is_blank` means that the new log is empty and all entries will be applied again.
    """

    def __init__(self, make_write: Callable[[], LogWrite], end: Callable[[], None], *, is_blank: bool) -> None:
        self.make_write = make_write
        self.end = end
        self.is_blank = is_blank
        self.error: OrcaError | None = None


Offload = Callable[..., Awaitable[Any]]
"""Runs a function with its arguments without blocking the event loop: in a thread, or as a test chooses."""
