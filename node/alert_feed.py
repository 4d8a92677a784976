"""The histories of all nodes as one, followed for whoever works alerts out all the time.

What was read of a node stays when that node dies; what it told before this began is missing until it answers, and
`is_blind` says so. Only the newest events are held; the nodes are asked again for the older ones that alerts rest on
before any that came since the last time is let go.
"""

from collections import deque
from typing import Final

import structlog
import trio

from node.alerts.standing import Standing
from node.api.call import Call, NoBody, call_from_within
from node.api.caller import Caller
from node.api.control import Control
from node.api.event_pages import Repetitions, as_one
from node.api.events import News, open_news, page_of_all
from node.api.far import Connector, FarNodes
from node.api.params import EVENTS_LIMIT_MAX, EventsQuery
from node.bell import Bell
from orca.errors import OrcaError
from orca.model.event import NodeEvent
from orca.model.ids import NodeId
from orca.model.trust import ApiRole
from orca.model.view import EventsReply, NodeSilence

HISTORY_MAX: Final = 2 * EVENTS_LIMIT_MAX
RETRY_S: Final = 2.0
REREAD_S: Final = 60.0
"""A node whose disk is full sends no events, and has to be asked."""
_log = structlog.get_logger("orca.alerts")


class AlertFeed:
    """Events from the newest thousand on. `run` fills it; `news` is rung when there is more."""

    def __init__(self, control: Control, connect: Connector) -> None:
        self._control = control
        self._far = FarNodes(control, connect)
        self._caller = Caller(actor="alerts", origin="local", role=ApiRole.VIEWER)
        self._events: deque[NodeEvent] = deque(maxlen=HISTORY_MAX)
        self._standing: tuple[NodeEvent, ...] = ()
        self._unread: set[NodeId] = set()
        self.news = Bell()
        self.is_ready = False
        """Whether the histories were read at all."""

    @property
    def events(self) -> tuple[NodeEvent, ...]:
        """All that alerts are worked out of, as of now."""
        return as_one((*self._standing, *self._events))

    @property
    def newest(self) -> tuple[NodeEvent, ...]:
        """The last that came, in that order."""
        return tuple(self._events)

    @property
    def is_blind(self) -> bool:
        """Whether some node's history is missing."""
        return not self._unread.isdisjoint(self._far.others())

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            try:
                await self._follow()
            except OrcaError as error:
                _log.info("the histories cannot be read now", reason=error.message)
            await trio.sleep(RETRY_S)

    async def _follow(self) -> None:
        page = await self._read(EVENTS_LIMIT_MAX)
        repetitions = Repetitions()
        self._events.clear()
        self._events.extend(one for one in page.events if repetitions.is_new(one))
        self._unread = {one.node for one in page.silent}
        self.is_ready = True
        self.news.ring()
        query = EventsQuery(everywhere=True, limit=EVENTS_LIMIT_MAX, follow=True, later=page.later)
        async with open_news(self._call(query)) as news:
            while True:
                speaker = await self._take(news, repetitions)
                await self._read(1)
                self._unread -= {speaker}
                self.news.ring()

    async def _take(self, news: trio.MemoryReceiveChannel[News], repetitions: Repetitions) -> NodeId | None:
        """Take events until it is time to ask again what stands; the unread node that has spoken, if that is why."""
        with trio.move_on_after(REREAD_S):
            count = 0
            while count < EVENTS_LIMIT_MAX:
                one = await news.receive()
                if isinstance(one, NodeSilence):
                    continue
                if repetitions.is_new(one):
                    self._events.append(one)
                    self.news.ring()
                    count += 1
                if one.node in self._unread:
                    return one.node
        return None

    async def _read(self, limit: int) -> EventsReply:
        """A page, and with it what stands. Of a node that does not answer, what was open stays so."""
        page = await page_of_all(self._call(EventsQuery(everywhere=True, limit=limit, standing=True)))
        silent, known = {one.node for one in page.silent}, Standing()
        known.take(self.events if silent else ())
        self._standing = as_one((*page.standing, *(one for one in known.open if one.node in silent)))
        return page

    def _call(self, query: EventsQuery) -> Call[EventsQuery, NoBody]:
        return call_from_within(self._control, self._caller, query, self._far)
