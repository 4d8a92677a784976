"""The interface of the policy that picks the events which alerts depend on; `node.alerts.event_retention` has it."""

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from orca.model.events import NodeEvent

RETAINED_BYTES_MAX: Final = 2**20


class Retention(Protocol):
    """Keeps selected events, however old."""

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """All retained events."""

    @property
    def open(self) -> tuple[NodeEvent, ...]:
        """The retained events that no later event has resolved."""

    def take(self, events: Iterable[NodeEvent]) -> bool:
        """Add the next events; return False if the retained ones certainly did not change."""


NewRetention = Callable[[int], Retention]
"""Creates an empty policy with a size limit in bytes."""
