"""Per-stream state of a session."""

from collections import deque

import msgspec

from node.mesh.session.framing import Priority, StreamId
from orca.model.units import Instant


class Stream(msgspec.Struct, kw_only=True, eq=False):
    """Both directions of a stream. It is removed once both sides have sent END and all data is read."""

    id: StreamId
    priority: Priority

    # Sending.
    credit: int
    """Bytes that the peer currently allows."""
    queue: deque[memoryview] = msgspec.field(default_factory=deque)
    queued: int = 0
    is_ready: bool = False
    """Whether it is in the scheduler's queue."""
    wants_end: bool = False
    """Whether END follows the queued data."""
    has_ended: bool = False
    """Whether END was sent or the peer stopped reading."""

    # Receiving.
    allowance: int
    """Bytes that the peer may currently send."""
    unread: int = 0
    """Bytes delivered to the user but not yet consumed."""
    owed: int = 0
    """Bytes consumed but not yet credited back to the peer."""
    grown: int = 0
    """Bytes added to the initial window."""
    is_finished: bool = False
    """Whether the peer sent END."""

    is_released: bool = False
    """Whether the user closed it: incoming data is dropped, and it ends once its queue is sent."""
    linger_until: Instant = Instant(0.0)

    @property
    def is_open(self) -> bool:
        """Whether either direction is open, so that it counts towards the stream limit."""
        return not (self.has_ended and self.is_finished)
