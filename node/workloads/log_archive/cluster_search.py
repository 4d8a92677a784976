"""Search the log archives of all nodes, and merge the results by time."""

import heapq
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from node.api.caller import Caller
from node.api.peer_client import RESPONSE_TIMEOUT_S, PeerClients, describe_unreachable
from node.api.query_param_types import LogsQuery
from node.workloads.log_archive.line_pattern import LinePattern
from node.workloads.log_archive.local_search import SLICE_LINES, LocalSearch, notice
from node.workloads.log_archive.selection import LogSelection
from orca.errors import InvalidRequestError, NotFoundError, OrcaError
from orca.model.ids import NodeId
from orca.model.monitoring.views import LogRecord
from orca.model.units import WallMs

HEARTBEAT_S: Final = 1.0
"""A node that searches for a peer and finds nothing sends it an empty notice this often."""
HANDOVER_MS: Final = 2_000
"""With `follow`, lines newer than this come from the runtimes. It covers the difference between the nodes' clocks."""
type OpenLogs = Callable[[LogsQuery], AbstractAsyncContextManager[AsyncIterator[LogRecord]]]
type _Send = trio.MemorySendChannel[list[LogRecord]]
type _Receive = trio.MemoryReceiveChannel[list[LogRecord]]


@dataclass
class ClusterSearch:
    """One request. `live` opens the logs of current replicas. A node that cannot be searched gets a notice."""

    local: LocalSearch
    peers: PeerClients
    caller: Caller
    live: OpenLogs
    now_ms: int
    _pattern: LinePattern | None = None

    @asynccontextmanager
    async def open(self, query: LogsQuery) -> AsyncGenerator[AsyncIterator[LogRecord]]:
        """Stream the lines. Raises InvalidRequestError, or NotFoundError if `previous` names an unknown service."""
        is_followed = query.follow and not query.previous
        _validate(query, is_followed=is_followed)
        if query.service is not None and not query.is_search:
            self.local.check_service(query.service)
        if query.grep:
            compile_ = partial(LinePattern, query.grep, ignore_case=query.ignore_case)
            self._pattern = await trio.to_thread.run_sync(compile_, limiter=self.local.thread)
        past = replace(query, follow=False, until_ms=self.now_ms - HANDOVER_MS if is_followed else query.until_ms)
        async with trio.open_nursery() as nursery:
            send, receive = trio.open_memory_channel[list[LogRecord]](1)
            nursery.start_soon(self._produce, past, is_followed, send)
            async with aclosing(self._records(past, receive)) as records:
                yield records
            nursery.cancel_scope.cancel()

    async def _records(self, query: LogsQuery, receive: _Receive) -> AsyncGenerator[LogRecord]:
        beat_at = trio.current_time() + HEARTBEAT_S if self.caller.is_relayed else float("inf")
        while True:
            with trio.move_on_at(beat_at) as waited:
                batch = await anext(receive, None)
            if waited.cancelled_caught:
                batch, beat_at = [notice(query, 0, "")] * query.is_search, trio.current_time() + HEARTBEAT_S
            if batch is None:
                return
            for record in batch:
                yield record

    async def _produce(self, query: LogsQuery, is_followed: bool, send: _Send) -> None:
        async with send:
            if query.until_ms is None or query.since_ms is None or query.since_ms < query.until_ms:
                await self._search(query, send)
            if is_followed:
                since_ms = self.now_ms if query.tail == 0 else max(query.since_ms or 0, query.until_ms or 0)
                await self._follow(replace(query, until_ms=None, since_ms=since_ms, tail=None), send)

    async def _follow(self, query: LogsQuery, send: _Send) -> None:
        with suppress(NotFoundError):  # it was removed, so nothing will follow
            async with self.live(replace(_plain(query), follow=True, project=query.project)) as records:
                async for record in records:
                    if await self._is_selected(query, record):
                        await send.send([record])

    async def _search(self, query: LogsQuery, send: _Send) -> None:
        others: list[NodeId] = []
        if self.peers.can_forward(self.caller):
            removed = self.local.removed_nodes(query.since_ms)
            others = sorted({*self.peers.others(), *self.local.other_nodes()} - removed.keys())
            await send.send([self._incomplete(query, text) for text in removed.values() if query.is_search])
        async with trio.open_nursery() as nursery:
            readers = []
            for read in (partial(self._read_local), *(partial(self._read_peer, node) for node in others)):
                own, reader = trio.open_memory_channel[list[LogRecord]](1)
                nursery.start_soon(read, query, own)
                readers.append(reader)
            newest = deque[LogRecord](maxlen=query.limit)
            async with aclosing(_merge(readers)) as batches:
                async for batch in batches:
                    if query.limit is not None:
                        newest.extend(one for one in batch if one.allocation)
                        batch = [one for one in batch if not one.allocation]
                    await send.send(batch)
            await send.send(list(newest))

    async def _read_local(self, query: LogsQuery, send: _Send) -> None:
        batches = self.local.batches(LogSelection(query, self.caller.visible_projects), self._pattern)
        async with send, aclosing(batches):
            async for batch in batches:
                if batch:
                    await send.send(batch)

    async def _read_peer(self, node: NodeId, query: LogsQuery, send: _Send) -> None:
        async with send:
            try:
                await self._relay(node, query, send)
            except NotFoundError:
                return  # the node does not know the service, so it runs none of its replicas
            except (OrcaError, trio.TooSlowError) as error:
                await send.send([self._incomplete(query, describe_unreachable(self.peers.unreachable(node, error)))])

    async def _relay(self, node: NodeId, query: LogsQuery, send: _Send) -> None:
        async with (
            self.peers.client(node, self.caller) as client,
            client.logs(
                service=query.service,
                allocation=query.allocation,
                tail=query.tail,
                since_ms=None if query.since_ms is None else WallMs(query.since_ms),
                is_redacted=query.redacted,
                is_previous=query.previous,
                search=query.search_parameters,
            ) as records,
        ):
            batch: list[LogRecord] = []
            while True:
                with trio.fail_after(RESPONSE_TIMEOUT_S):
                    record = await anext(records, None)
                if record is None or not (record.allocation or record.text) or len(batch) >= SLICE_LINES:
                    if batch:
                        await send.send(batch)
                    batch = []
                if record is None:
                    return
                if record.allocation or record.text:
                    batch.append(record)

    async def _is_selected(self, query: LogsQuery, record: LogRecord) -> bool:
        return (
            LogSelection(query, self.caller.visible_projects).has_replica(record.service, record.allocation)
            and (query.until_ms is None or record.at_ms <= query.until_ms)
            and (record.stream == "orca" or await self._matches(record))
        )

    async def _matches(self, record: LogRecord) -> bool:
        if self._pattern is None or self._pattern.is_quick(record.text):
            return self._pattern is None or self._pattern.matches(record.text)
        return await trio.to_thread.run_sync(self._pattern.matches, record.text, limiter=self.local.thread)

    def _incomplete(self, query: LogsQuery, reason: str) -> LogRecord:
        return notice(query, self.now_ms, f"{'previous ' * query.previous}logs may be incomplete: {reason}")


def _validate(query: LogsQuery, *, is_followed: bool) -> None:
    if query.since_ms is not None and query.until_ms is not None and query.until_ms <= query.since_ms:
        raise InvalidRequestError("the period ends before it starts", hint="make `until_ms` later than `since_ms`")
    for name in ("until_ms", "name") if is_followed else ():
        if getattr(query, name) is not None:
            raise InvalidRequestError(f"`follow` and `{name}` are mutually exclusive")


def _plain(query: LogsQuery) -> LogsQuery:
    """Return the part of `query` that needs no archive."""
    return LogsQuery(
        service=query.service,
        allocation=query.allocation,
        tail=None if query.grep or query.until_ms is not None else query.tail,
        since_ms=query.since_ms,
        redacted=query.redacted,
        previous=query.previous,
    )


async def _merge(readers: list[_Receive]) -> AsyncGenerator[list[LogRecord]]:
    """Merge batches by time, keeping the order of each reader. Notices pass at once."""
    queues = [deque[LogRecord]() for _ in readers]
    heads: list[tuple[int, int]] = []
    merged: list[LogRecord] = []
    unknown = list(range(len(readers)))
    while unknown:
        number = unknown.pop()
        queue = queues[number]
        while not queue:
            if merged:
                yield merged
                merged = []
            if (batch := await anext(readers[number], None)) is None:
                break
            queue.extend(batch)
        if queue:
            heapq.heappush(heads, (queue[0].at_ms if queue[0].allocation else 0, number))
        if heads and not unknown:
            unknown.append(heapq.heappop(heads)[1])
            merged.append(queues[unknown[0]].popleft())
