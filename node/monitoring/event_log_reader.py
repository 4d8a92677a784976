"""Read this node's own event log."""

from collections.abc import Callable

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.core.state.freshness import StateReader
from node.core.state.proposer import Log
from node.store.event_log import EventLog
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX
from orca.model.events import NodeEvent
from orca.model.ids import AllocationId, ServiceId
from orca.model.monitoring.views import EventsReply


class LocalEvents:
    """Pages of the log, and the retained events that alerts depend on.

    `mask` removes credentials from a message about a service; earlier releases stored them.
    """

    def __init__(
        self, events: EventLog, replica: Log, reader: StateReader, mask: Callable[[ServiceId | None, str], str]
    ) -> None:
        self._mask = mask
        self._events = events
        self._replica = replica
        self._reader = reader

    async def events(
        self,
        *,
        after: int | None,
        before: int | None,
        limit: int,
        service: ServiceId | None,
        allocation: AllocationId | None,
        is_of_cluster: bool = False,
    ) -> EventsReply:
        """Return up to `limit` events after `after`, or the newest, oldest first and only those below `before`."""
        # Read this first, so that events that arrive during the scan are picked up next time.
        newest = self._events.last_sequence
        found = tuple(
            self._events.read(
                after, limit, service=service, allocation=allocation, before=before, is_of_cluster=is_of_cluster
            )
        )
        last = found[-1].sequence if found else (after or 0)
        if len(found) < limit and before is None:
            # Events that did not match were scanned too, and must not wake a follower again.
            last = max(last, newest)
        return EventsReply(
            observation=self._reader.observation(), events=tuple(map(self._masked, found)), last_sequence=last
        )

    def retained_events(self) -> tuple[NodeEvent, ...]:
        """Return this node's events that alerts depend on, however old."""
        return tuple(self._masked(one) for one in self._events.retained if subject_exists(self._replica.state, one))

    def _masked(self, event: NodeEvent) -> NodeEvent:
        reason = event.reason and self._mask(event.service, event.reason)
        return replace(event, message=self._mask(event.service, event.message), reason=reason)

    async def wait_event(self, after: int) -> None:
        """Wait for an event with a sequence number above `after`."""
        await self._events.wait_after(after)


def subject_exists(state: ClusterState, event: NodeEvent) -> bool:
    """Return whether the subject of `event` still exists. A node that was offline may have missed its removal."""
    return (
        (event.service is None or event.service in state.services)
        and (event.allocation is None or event.allocation in state.allocations)
        and (
            not event.figure.startswith(CUSTOM_RULE_PREFIX)
            or event.figure.removeprefix(CUSTOM_RULE_PREFIX) in state.own_rules
        )
    )
