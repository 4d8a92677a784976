"""Logs, stats and exec for replicas on any node, merging local results with those of peers.

An unresponsive node is reported in the response, with the age of its last contact; the other results are still
returned.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import trio

from consensus.state.queries.updates.status import is_shut
from node.api.caller import Caller
from node.api.peer_client import RESPONSE_TIMEOUT_S, PeerClients, describe_unreachable
from node.api.query_param_types import LogsQuery, StatsQuery
from node.core.state.freshness import StateReader
from node.core.state.observed_state_watch import WatchedObservedTable
from node.proxy.output_hold import ConfirmWrites, confirm_nothing
from node.runtime.interface import ExecRequest, ExecSession
from node.workloads.local_logs_exec import LocalAllocations
from node.workloads.log_archive.cluster_search import ClusterSearch
from node.workloads.log_archive.local_search import LocalSearch
from node.workloads.log_merge import merge_logs, send_line
from node.workloads.operator_writes import OperatorWrites, confirmed_session
from node.workloads.remote_exec import remote_exec
from node.workloads.replica_selector import PlacedReplica, ReplicaSelector
from orca.errors import ConflictError, NotFoundError, OrcaError
from orca.model.ids import AllocationId, NodeId, split_service_id
from orca.model.monitoring.views import LogRecord, StatsView
from orca.model.observation import NodeSilence
from orca.model.units import WallMs

BUFFER: Final = 256
RETRY_S: Final = 2.0


@dataclass(frozen=True)
class ClusterReplicas:
    """Reaches replicas on any node."""

    local: LocalAllocations
    peers: PeerClients
    observed: WatchedObservedTable
    reader: StateReader
    archive: LocalSearch
    confirm_writes: ConfirmWrites = confirm_nothing

    def placed(self, selection: ReplicaSelector) -> tuple[PlacedReplica, ...]:
        """Return the selected replicas. Raises NotFoundError for an unknown name."""
        return self.local.placed(selection)

    def to_enter(self, caller: Caller, allocation: AllocationId) -> PlacedReplica:
        """Return a replica in which `caller` may change data. Raises NotFoundError or ConflictError."""
        (replica,) = self.placed(ReplicaSelector(allocation=allocation, projects=caller.visible_projects))
        project, _ = split_service_id(replica.service)
        if is_shut(self.reader.current_state(), project):
            raise ConflictError(
                f"{project} is being updated, and a change to its data could still be undone",
                hint="try again when the update has ended",
            )
        return replica

    def begin_writes(self, replica: PlacedReplica) -> OperatorWrites:
        """Return what confirms the changes that an operator makes in `replica` from now on."""
        return OperatorWrites.begin(self.reader.current_state(), replica.allocation, self.confirm_writes)

    def by_other_node(self, placed: Sequence[PlacedReplica]) -> dict[NodeId, list[PlacedReplica]]:
        """Group the remote replicas by node."""
        own = self.reader.observation().observer
        found: dict[NodeId, list[PlacedReplica]] = {}
        for one in placed:
            if one.node != own:
                found.setdefault(one.node, []).append(one)
        return found

    def logs(self, caller: Caller, query: LogsQuery) -> AbstractAsyncContextManager[AsyncIterator[LogRecord]]:
        """Stream the logs of the selected replicas by time; with `follow`, live and including future replicas.

        A search, and `previous`, read the log archives instead of the runtimes.
        """
        if query.previous or query.is_search:
            live, now_ms = partial(self._current_logs, caller), self.reader.observation().at_ms
            return ClusterSearch(self.archive, self.peers, caller, live, now_ms).open(query)
        return self._current_logs(caller, query)

    @asynccontextmanager
    async def _current_logs(self, caller: Caller, query: LogsQuery) -> AsyncGenerator[AsyncIterator[LogRecord]]:
        selection = _selection(caller, query)
        if query.project is not None and caller.can_access(query.project):
            selection = msgspec.structs.replace(selection, projects=(query.project,))
        since_ms = None if query.since_ms is None else WallMs(query.since_ms)
        others = self.by_other_node(self.local.placed(selection))
        # Each node masks the logs of its own replicas, because only it knows all the values that they were given.
        own = self.local.logs(
            selection, follow=query.follow, tail=query.tail, since_ms=since_ms, is_redacted=query.redacted
        )
        if not self.peers.can_forward(caller) or not (others or query.follow):
            async with own as records:
                yield records
            return
        gatherer = _LogGatherer(self, caller, query, selection, since_ms)
        async with trio.open_nursery() as nursery:
            if query.follow:
                send, receive = trio.open_memory_channel[LogRecord](BUFFER)
                nursery.start_soon(gatherer.follow, own, send)
                yield receive
            else:
                readers = []
                send, receive = trio.open_memory_channel[LogRecord](BUFFER)
                readers.append(receive)
                nursery.start_soon(gatherer.forward_local, own, send)
                for node, placed in others.items():
                    send, receive = trio.open_memory_channel[LogRecord](BUFFER)
                    readers.append(receive)
                    nursery.start_soon(gatherer.read, node, placed, send)
                async with aclosing(merge_logs(readers)) as lines:
                    yield lines
            nursery.cancel_scope.cancel()

    async def stats(self, caller: Caller, query: StatsQuery) -> tuple[StatsView, ...]:
        """Return the resource usage of the selected replicas. Those on unresponsive nodes have a `problem`."""
        selection = _selection(caller, query)
        placed = self.local.placed(selection)
        others = self.by_other_node(placed) if self.peers.can_forward(caller) else {}
        found: dict[AllocationId, StatsView] = {}

        async def own() -> None:
            try:
                views = await self.local.stats(selection, has_details=query.details, has_usage=query.usage)
            except NotFoundError:
                return  # The replica was removed after it had been selected.
            found.update({view.allocation: view for view in views})

        async def other(far: PeerClients, node: NodeId) -> None:
            try:
                with trio.fail_after(RESPONSE_TIMEOUT_S):
                    async with far.client(node, caller) as client:
                        reply = await client.stats(
                            service=query.service,
                            allocation=query.allocation,
                            has_details=query.details,
                            has_usage=query.usage,
                        )
            except (OrcaError, trio.TooSlowError) as error:
                problem = describe_unreachable(far.unreachable(node, error))
                missing = [_unknown(one, problem) for one in others[node] if one.is_started]
                found.update({one.allocation: one for one in missing})
            else:
                found.update({view.allocation: view for view in reply.stats if caller.can_access_service(view.service)})

        async with trio.open_nursery() as nursery:
            nursery.start_soon(own)
            for node in others:
                nursery.start_soon(other, self.peers, node)
        order = {one.allocation: number for number, one in enumerate(placed)}
        return tuple(sorted(found.values(), key=lambda one: order.get(one.allocation, len(order))))

    def exec(
        self, caller: Caller, replica: PlacedReplica, request: ExecRequest
    ) -> AbstractAsyncContextManager[ExecSession]:
        """Run a command in a local or remote replica. The replica's own node confirms its writes."""
        is_own = replica.node == self.reader.observation().observer
        if is_own or not self.peers.can_forward(caller):
            session = self.local.exec(replica.allocation, request)
            return confirmed_session(session, self.begin_writes(replica), has_tty=request.tty)
        return remote_exec(self.peers, replica.node, caller, replica.allocation, request)


def _selection(caller: Caller, query: LogsQuery | StatsQuery) -> ReplicaSelector:
    """Return the query's selection, limited to the caller's projects."""
    return ReplicaSelector(service=query.service, allocation=query.allocation, projects=caller.visible_projects)


class _LogGatherer:
    """Forwards log lines from several nodes into channels."""

    def __init__(
        self,
        replicas: ClusterReplicas,
        caller: Caller,
        query: LogsQuery,
        selection: ReplicaSelector,
        since_ms: WallMs | None,
    ) -> None:
        self._replicas = replicas
        self._caller = caller
        self._query = query
        self._peers = replicas.peers
        self._selection = selection
        self._since_ms = since_ms

    async def forward_local(
        self, own: AbstractAsyncContextManager[AsyncIterator[LogRecord]], send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        """Forward the local logs, reporting a failure as a log line."""
        async with send:
            try:
                async with own as records:
                    async for record in records:
                        await send_line(send, record)
            except OrcaError as error:
                node = self._replicas.reader.observation().observer
                for one in self._replicas.placed(self._selection):
                    if one.node == node:
                        await send.send(self._line(one, f"cannot read the logs: {error.message}"))

    async def read(
        self, node: NodeId, placed: Sequence[PlacedReplica], send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        """Forward the existing logs of `node`."""
        async with send:
            try:
                async with (
                    self._peers.client(node, self._caller) as client,
                    client.logs(
                        service=self._query.service,
                        allocation=self._query.allocation,
                        tail=self._query.tail,
                        since_ms=self._since_ms,
                        is_redacted=self._query.redacted,
                    ) as records,
                ):
                    while True:
                        with trio.fail_after(RESPONSE_TIMEOUT_S):
                            record = await anext(records, None)
                        if record is None:
                            return
                        await send_line(send, record)
            except (OrcaError, trio.TooSlowError) as error:
                await self._report_unreachable(self._peers.unreachable(node, error), placed, send)

    async def follow(
        self, own: AbstractAsyncContextManager[AsyncIterator[LogRecord]], send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        """Follow the logs of all nodes, including nodes that get a replica later."""
        followed: dict[NodeId, None] = {}
        async with trio.open_nursery() as nursery, send:
            nursery.start_soon(self.forward_local, own, send.clone())
            while True:
                count = self._replicas.observed.changes
                try:
                    others = self._replicas.by_other_node(self._replicas.placed(self._selection))
                except NotFoundError:
                    return  # the service was removed; open streams continue until their replicas stop
                for node in others:
                    if node not in followed:
                        followed[node] = None
                        nursery.start_soon(self._follow_node, node, followed, send.clone())
                await self._replicas.observed.wait_change(count)

    async def _follow_node(
        self, node: NodeId, followed: dict[NodeId, None], send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        """Follow the logs of `node`, reconnecting until it has no selected replica left."""
        tail, since_ms = self._query.tail, self._since_ms
        is_silent = False
        async with send:
            while True:
                began_ms = self._replicas.reader.observation().at_ms
                try:
                    async with (
                        self._peers.client(node, self._caller) as client,
                        client.logs(
                            service=self._query.service,
                            allocation=self._query.allocation,
                            follow=True,
                            tail=tail,
                            since_ms=since_ms,
                            is_redacted=self._query.redacted,
                        ) as records,
                    ):
                        tail, since_ms = None, since_ms if tail is None else WallMs(began_ms)
                        async for record in records:
                            is_silent = False
                            since_ms = WallMs(record.at_ms + 1)  # avoid duplicates after a reconnect
                            await send_line(send, record)
                    placed = self._placed_on(node)
                except OrcaError as error:
                    placed = self._placed_on(node)
                    if placed and not is_silent:
                        is_silent = True
                        await self._report_unreachable(self._peers.unreachable(node, error), placed, send)
                if not placed:
                    del followed[node]
                    return
                await trio.sleep(RETRY_S)

    def _placed_on(self, node: NodeId) -> list[PlacedReplica]:
        try:
            return [one for one in self._replicas.placed(self._selection) if one.node == node]
        except NotFoundError:
            return []

    async def _report_unreachable(
        self, silence: NodeSilence, placed: Sequence[PlacedReplica], send: trio.MemorySendChannel[LogRecord]
    ) -> None:
        for one in placed:
            await send.send(self._line(one, f"logs unavailable: {describe_unreachable(silence)}"))

    def _line(self, replica: PlacedReplica, text: str) -> LogRecord:
        return LogRecord(
            service=replica.service,
            allocation=replica.allocation,
            slot=replica.slot,
            at_ms=self._replicas.reader.observation().at_ms,
            stream="orca",
            text=text,
        )


def _unknown(replica: PlacedReplica, problem: str) -> StatsView:
    nothing = StatsView(
        allocation=replica.allocation, service=replica.service, slot=replica.slot, cpu_milli=0, memory_bytes=0
    )
    return msgspec.structs.replace(nothing, problem=problem)
