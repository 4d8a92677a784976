"""A node of any Raft engine, as seen by clients and fault injectors."""

from collections.abc import Callable
from typing import Protocol

from orca.model.ids import NodeId
from simulations.registers import Operation, Registers, Response

Reply = Callable[[Response], None]


class Subject(Protocol):
    """A node that may be up or down."""

    @property
    def node(self) -> NodeId:
        """Its id, which is stable across restarts."""
        ...

    @property
    def is_up(self) -> bool:
        """Whether its process is running, even if paused."""
        ...

    @property
    def leader(self) -> NodeId | None:
        """The leader according to this node."""
        ...

    @property
    def registers(self) -> Registers:
        """The replicated state."""
        ...

    def submit(self, operation: Operation, reply: Reply) -> None:
        """Submit a client operation. `reply` is called at most once, and never after a crash."""
        ...

    def start(self) -> None:
        """Start a new incarnation from the disk's contents."""
        ...

    def crash(self) -> None:
        """Kill the process immediately."""
        ...
