"""Read the events of this node or of all nodes, filtered by the caller's access."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import trio

from node.api.caller import Caller
from node.api.peer_client import RESPONSE_TIMEOUT_S, PeerClients
from node.api.query_param_types import EVENTS_LIMIT_MAX, EventsQuery
from node.core.state.freshness import StateReader
from node.monitoring.event_log_reader import LocalEvents
from node.monitoring.event_merge import NodePage, merge_pages, read_cursor
from orca.errors import OrcaError
from orca.model.events import NodeEvent
from orca.model.ids import NodeId
from orca.model.monitoring.views import EventsReply
from orca.model.observation import NodeSilence

MERGED_ON_LOOP_MAX: Final = 1000
"""More events are merged in a thread. Thirty nodes can send 30,000."""
POLL_S: Final = 2.0
"""The interval at which a stream checks for new and recovered nodes."""
BUFFER: Final = 256
type FeedItem = NodeEvent | NodeSilence


@dataclass(frozen=True)
class EventQueries:
    """Reads for the API, alerts and event-triggered jobs."""

    local: LocalEvents
    peers: PeerClients
    reader: StateReader

    async def page(self, caller: Caller, query: EventsQuery, after: int | None, limit: int) -> EventsReply:
        """Return up to `limit` events of this node after sequence `after`, or the newest."""
        ask = partial(
            self.local.events, service=query.service, allocation=query.allocation, is_of_cluster=query.cluster
        )
        if not caller.projects:
            return await ask(after=after, before=query.before, limit=limit)
        # Hidden events must not count towards the limit, so read pages until it is reached or the log ends.
        found: list[NodeEvent] = []
        reply = await ask(after=after, before=query.before, limit=EVENTS_LIMIT_MAX)
        newest = reply.last_sequence
        while True:
            seen = [event for event in reply.events if _is_visible(caller, event)]
            found = seen + found if after is None else found + seen
            is_whole = len(reply.events) < EVENTS_LIMIT_MAX
            if len(found) >= limit or is_whole:
                break
            if after is None:
                reply = await ask(after=None, before=reply.events[0].sequence, limit=EVENTS_LIMIT_MAX)
            else:
                after = reply.events[-1].sequence
                reply = await ask(after=after, before=query.before, limit=EVENTS_LIMIT_MAX)
                newest = reply.last_sequence
        kept = found[-limit:] if query.after is None and after is None else found[:limit]
        if after is not None and len(found) > limit:
            newest = kept[-1].sequence
        return EventsReply(observation=self.reader.observation(), events=tuple(kept), last_sequence=newest)

    def retained(self, caller: Caller, query: EventsQuery) -> tuple[NodeEvent, ...]:
        """Return this node's events that alerts depend on, however old, if `query` asks for them."""
        return tuple(
            one
            for one in (self.local.retained_events() if query.standing else ())
            if query.service in {None, one.service} and _is_visible(caller, one)
        )

    async def page_of_all(self, caller: Caller, query: EventsQuery) -> EventsReply:
        """Return the newest events of all nodes, before the cursor if there is one."""
        observation = self.reader.observation()
        cursor = read_cursor(query.earlier)
        bounds = cursor.places
        pages: dict[NodeId, NodePage] = {}
        silent: list[NodeSilence] = []
        standing: list[NodeEvent] = []

        async def own() -> None:
            mine = msgspec.structs.replace(query, before=bounds.get(observation.observer))
            reply = await self.page(caller, mine, None, query.limit)
            pages[observation.observer] = _node_page(observation.observer, reply)
            standing.extend(self.retained(caller, query))

        async def other(far: PeerClients, node: NodeId) -> None:
            try:
                with trio.fail_after(RESPONSE_TIMEOUT_S):
                    async with far.client(node, caller) as client:
                        reply = await client.events(
                            before=bounds.get(node),
                            limit=query.limit,
                            service=query.service,
                            allocation=query.allocation,
                            is_of_cluster=query.cluster,
                            has_standing=query.standing,
                        )
            except (OrcaError, trio.TooSlowError) as error:
                silent.append(far.unreachable(node, error))
            else:
                pages[node] = _node_page(node, reply)
                standing.extend(reply.standing)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(own)
            for node in self.peers.others_for(caller):
                nursery.start_soon(other, self.peers, node)

        if sum(len(page.events) for page in pages.values()) > MERGED_ON_LOOP_MAX:
            merged = await trio.to_thread.run_sync(merge_pages, pages.values(), cursor, query.limit)
        else:
            merged = merge_pages(pages.values(), cursor, query.limit)
        return EventsReply(
            observation=observation,
            events=tuple(event for event in merged.events if _is_visible(caller, event)),
            last_sequence=pages[observation.observer].last_sequence,
            earlier=merged.earlier,
            later=merged.later,
            silent=tuple(sorted(silent, key=lambda one: one.name)),
            standing=tuple(event for event in standing if _is_visible(caller, event)),
        )

    @asynccontextmanager
    async def follow_all(
        self, caller: Caller, query: EventsQuery
    ) -> AsyncGenerator[trio.MemoryReceiveChannel[FeedItem]]:
        """Stream the events of all nodes, including duplicates, and report nodes that become unreachable."""
        send, receive = trio.open_memory_channel[FeedItem](BUFFER)
        follower = _Follower(self, caller, query, send)
        # The channel must outlive the follower, which may be waiting to send when the client hangs up.
        async with receive, trio.open_nursery() as nursery:
            nursery.start_soon(follower.run)
            yield receive
            nursery.cancel_scope.cancel()


def _is_visible(caller: Caller, event: NodeEvent) -> bool:
    return not caller.projects or (event.service is not None and caller.can_access_service(event.service))


def _node_page(node: NodeId, reply: EventsReply) -> NodePage:
    return NodePage(node=node, events=reply.events, last_sequence=reply.last_sequence)


class _Follower:
    """Follows each node from its cursor position, reconnecting after failures."""

    def __init__(
        self, events: EventQueries, caller: Caller, query: EventsQuery, send: trio.MemorySendChannel[FeedItem]
    ) -> None:
        self._events = events
        self._caller = caller
        self._query = query
        self._send = send
        self._places = dict(read_cursor(query.later).places)
        self._followed: dict[NodeId, None] = {}

    async def run(self) -> None:
        """Follow all nodes until cancelled."""
        peers = self._events.peers
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_own, self._events.reader.observation().observer)
            while peers.can_forward(self._caller):
                for node in peers.others():
                    if node not in self._followed:
                        self._followed[node] = None
                        nursery.start_soon(self._follow_other, peers, node)
                await trio.sleep(POLL_S)

    async def _follow_own(self, own: NodeId) -> None:
        after = self._places.get(own)
        while True:
            limit = self._query.limit if after is None else EVENTS_LIMIT_MAX
            page = await self._events.page(self._caller, self._query, after, limit)
            for event in page.events:
                await self._send.send(event)
            after = max(page.last_sequence, after or 0)
            await self._events.local.wait_event(after)

    async def _follow_other(self, far: PeerClients, node: NodeId) -> None:
        is_silent = False
        while node in far.others():
            try:
                async with (
                    far.client(node, self._caller) as client,
                    client.follow_events(
                        after=self._places.get(node),
                        service=self._query.service,
                        allocation=self._query.allocation,
                        is_of_cluster=self._query.cluster,
                    ) as events,
                ):
                    is_silent = False
                    async for event in events:
                        self._places[node] = event.sequence
                        if _is_visible(self._caller, event):
                            await self._send.send(event)
            except OrcaError as error:
                if not is_silent:
                    is_silent = True
                    await self._send.send(far.unreachable(node, error))
            await trio.sleep(POLL_S)
        del self._followed[node]
