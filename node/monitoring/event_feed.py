"""A merged, live feed of all nodes' events, for continuous alert evaluation and event-triggered jobs.

Events already read from a node are kept if it fails. The earlier events of an unreachable node are missing until it
responds, which `is_blind` reports. Only the newest events are buffered; the older ones that alerts depend on are
fetched again before any event received since the last fetch is evicted.
"""

from collections import deque
from typing import Final

import structlog
import trio

from node.api.caller import Caller
from node.api.query_param_types import EVENTS_LIMIT_MAX, EventsQuery
from node.cluster.cut_off import without_false_reports
from node.core.alerts.event_retention_interface import RETAINED_BYTES_MAX, NewRetention
from node.core.tasks.wakeup import Wakeup
from node.monitoring.event_merge import Deduplicator, merge_events
from node.monitoring.event_queries import EventQueries, FeedItem
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.events import NodeEvent
from orca.model.ids import NodeId
from orca.model.monitoring.views import EventsReply
from orca.model.observation import NodeSilence

HISTORY_MAX: Final = 2 * EVENTS_LIMIT_MAX
RETRY_S: Final = 2.0
REREAD_S: Final = 60.0
"""A node with a full disk streams no events and must be polled."""
_log = structlog.get_logger("orca.alerts")


class EventFeed:
    """The newest 1,000 events and all that follow. `run` fills the feed; `news` signals additions."""

    def __init__(self, queries: EventQueries, retention: NewRetention) -> None:
        self._queries = queries
        self._retention = retention
        self._caller = Caller(actor="alerts", origin="local", role=ApiRole.VIEWER)
        self._events: deque[NodeEvent] = deque(maxlen=HISTORY_MAX)
        self._retained: tuple[NodeEvent, ...] = ()
        self._unread: set[NodeId] = set()
        self.news = Wakeup()
        self.is_ready = False
        """Whether the initial read has completed."""

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """All events needed to evaluate alerts now."""
        return merge_events((*self._retained, *self._events))

    @property
    def newest(self) -> tuple[NodeEvent, ...]:
        """The most recent events, in order of arrival."""
        return tuple(without_false_reports(self._events))

    @property
    def is_blind(self) -> bool:
        """Whether some node's events are missing."""
        return not self._unread.isdisjoint(self._queries.peers.others_for(self._caller))

    async def run(self) -> None:
        """Follow the events until cancelled."""
        while True:
            try:
                await self._follow()
            except OrcaError as error:
                _log.info("cannot read events, retrying", reason=error.message)
            await trio.sleep(RETRY_S)

    async def _follow(self) -> None:
        page = await self._read(EVENTS_LIMIT_MAX)
        repetitions = Deduplicator()
        self._events.clear()
        self._events.extend(one for one in page.events if repetitions.is_new(one))
        self._unread = {one.node for one in page.silent}
        self.is_ready = True
        self.news.notify()
        query = EventsQuery(everywhere=True, limit=EVENTS_LIMIT_MAX, follow=True, later=page.later)
        async with self._queries.follow_all(self._caller, query) as news:
            while True:
                speaker = await self._take(news, repetitions)
                await self._read(1)
                self._unread -= {speaker}
                self.news.notify()

    async def _take(self, news: trio.MemoryReceiveChannel[FeedItem], repetitions: Deduplicator) -> NodeId | None:
        """Receive events until the retained ones must be refetched. Return the recovered node if one triggered that."""
        with trio.move_on_after(REREAD_S):
            count = 0
            while count < EVENTS_LIMIT_MAX:
                one = await news.receive()
                if isinstance(one, NodeSilence):
                    continue
                if repetitions.is_new(one):
                    self._events.append(one)
                    self.news.notify()
                    count += 1
                if one.node in self._unread:
                    return one.node
        return None

    async def _read(self, limit: int) -> EventsReply:
        """Read a page and the retained events. The open events of an unreachable node stay open."""
        page = await self._queries.page_of_all(self._caller, EventsQuery(everywhere=True, limit=limit, standing=True))
        silent, known = {one.node for one in page.silent}, self._retention(RETAINED_BYTES_MAX)
        known.take(self.events if silent else ())
        self._retained = merge_events((*page.standing, *(one for one in known.open if one.node in silent)))
        return page
