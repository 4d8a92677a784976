"""Background thread that watches one node and switches to another if it fails."""

import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final

import msgspec
import trio

from orca.cli.parser_and_dispatch import first_error
from orca.cli.top.panes import Pane
from orca.cli.top.snapshot import EVENTS_KEPT, LINES_KEPT, POINTS, STEP_S, TopSnapshot, trends_of
from orca.client import NodeClient
from orca.client.reads import Query
from orca.commands.events import follow_events
from orca.errors import NodeUnreachableError, OrcaError
from orca.model.events import NodeEvent, Severity
from orca.model.ids import ServiceId
from orca.model.monitoring.views import LogRecord
from orca.repl.cluster_cache import ClusterCache
from orca.repl.switch_node import find_replacement

MEMBERS_S: Final = 2.0
NODES_S: Final = 20.0
"""Node details change rarely and require a full status request."""
ALERTS_S: Final = 10.0
METRICS_S: Final = 5.0
AGAIN_S: Final = 1.0
SHARE: Final = 20
"""Wait this many times a request's duration before repeating it, so that polling never overloads a node."""
SETTLED_S: Final = 0.3
"""Time the cursor must rest on a service before its logs are requested."""
PUBLISH_S: Final = 0.25
_METRICS: Final = {
    "nodes": (
        *("node_cpu_share", "node_memory_share", "disk_free_share"),
        *("gpu_busy_share", "gpu_memory_share", "gpu_celsius", "gpu_watts"),
    ),
    "services": ("answers_per_s", "error_share", "latency_p95_s"),
    "copies": ("cpu_milli", "memory_bytes"),
}


class Poller:
    """Publishes the latest snapshot as `news` and calls `wake` to request an early redraw."""

    def __init__(
        self,
        address: str,
        open_client: Callable[[str], AbstractAsyncContextManager[NodeClient]],
        ask: Callable[[str], ClusterCache],
        wake: Callable[[], None],
    ) -> None:
        self.news = TopSnapshot(address=address)
        self._open_client = open_client
        self._ask = ask
        self._wake = wake
        self._known = ClusterCache()
        self._events: deque[NodeEvent] = deque(maxlen=EVENTS_KEPT)
        self._lines: deque[LogRecord] = deque(maxlen=LINES_KEPT)
        self._line_count = 0
        self._has_fresh = False
        self._nodes_due = 0.0
        self._wanted: ServiceId | None = None
        self._thread = threading.Thread(target=self._work, name="feed", daemon=True)
        self._token: trio.lowlevel.TrioToken | None = None
        self._scope = trio.CancelScope()
        self._chosen = trio.Event()
        self._alarmed = trio.Event()

    # Called from the UI thread.

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the thread."""
        self._call_soon(self._scope.cancel)
        self._thread.join(timeout=2)

    def follow_logs(self, service: ServiceId | None) -> None:
        """Select the service whose logs are followed."""
        if service != self._wanted:
            self._wanted = service
            self._call_soon(self._choose)

    def refresh_nodes(self) -> None:
        """Refresh the node details at the next poll."""
        self._nodes_due = 0.0

    def _call_soon(self, do: Callable[[], None]) -> None:
        if self._token is not None:
            try:
                self._token.run_sync_soon(do)
            except trio.RunFinishedError:
                return

    # Runs in the polling thread.

    def _work(self) -> None:
        trio.run(self._run)

    async def _run(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        with self._scope:
            while True:
                try:
                    async with self._open_client(self.news.address) as client:
                        await self._watch(client)
                except Exception as error:
                    cause = first_error(error)
                    if not isinstance(cause, OrcaError):
                        raise
                    self._put(problem=cause.message)
                self._wake()
                await self._reconnect()

    def _put(self, **changes: object) -> None:
        self.news = msgspec.structs.replace(self.news, **changes)

    async def _reconnect(self) -> None:
        """Reconnect to the same node, or switch to another node of its cluster."""
        await trio.sleep(AGAIN_S)
        try:
            await trio.to_thread.run_sync(self._ask, self.news.address)
        except NodeUnreachableError as error:
            try:
                found = await trio.to_thread.run_sync(find_replacement, self._known, self._ask)
            except NodeUnreachableError as nobody:
                self._put(problem=f"{self._known.node} is unreachable, and {nobody.message}")
                return
            if found is None:
                self._put(problem=f"{error.message}; no other node is reachable")
                return
            address, known = found
            moved = f"{self._known.node} is unreachable; switched to {known.node}"
            self._put(address=address, moved=moved, node=known.node)
        except OrcaError as error:
            self._put(problem=error.message)

    async def _watch(self, client: NodeClient) -> None:
        """Watch the node until it becomes unreachable."""
        await self._cluster(client)
        self._events.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._services, client)
            nursery.start_soon(
                self._record_errors, Pane.EVENTS, partial(follow_events, client, self._on_event, limit=100)
            )
            nursery.start_soon(self._follow_output, client)
            nursery.start_soon(self._poll, MEMBERS_S, Pane.NODES, partial(self._cluster, client))
            nursery.start_soon(self._poll, METRICS_S, None, partial(self._poll_metrics, client))
            nursery.start_soon(self._keep_alerts, client)
            nursery.start_soon(self._publish_streams)

    async def _poll(self, every_s: float, pane: Pane | None, look: Callable[[], Awaitable[None]]) -> None:
        while True:
            began = trio.current_time()
            await self._record_errors(pane, look)
            await trio.sleep(max(every_s, SHARE * (trio.current_time() - began)))

    async def _record_errors(self, pane: Pane | None, look: Callable[[], Awaitable[None]]) -> None:
        """Run `look` and show any API error in `pane`. NodeUnreachableError propagates."""
        refusals = dict(self.news.refusals)
        name = "" if pane is None else pane.value
        try:
            await look()
        except NodeUnreachableError:
            raise
        except OrcaError as error:
            if name:
                self._put(refusals={**refusals, name: error.message})
            return
        if name in self.news.refusals:
            self._put(refusals={key: text for key, text in self.news.refusals.items() if key != name})

    async def _services(self, client: NodeClient) -> None:
        async with client.watch_services() as replies:
            async for reply in replies:
                is_first = self.news.services is None
                self._put(
                    services=reply.services,
                    counts=reply.counts,
                    at_ms=reply.observation.at_ms,
                    heard_s=time.monotonic(),
                )
                if is_first:
                    self._wake()
        raise NodeUnreachableError("the node closed the stream")

    async def _cluster(self, client: NodeClient) -> None:
        """Refresh the members, and the node details if membership changed or they are due."""
        members, quorum = await client.nodes(), await client.quorum()
        before = [(one.id, one.state, one.name) for one in self.news.members]
        is_new = before != [(one.id, one.state, one.name) for one in members.members]
        self._put(members=members.members, leader=quorum.leader, at_ms=members.observation.at_ms)
        self._put(heard_s=time.monotonic(), problem="")
        if is_new or trio.current_time() >= self._nodes_due:
            self._nodes_due = trio.current_time() + NODES_S
            status = await client.status()
            own = status.nodes[0].facts.name
            self._put(nodes=status.nodes, cluster=status.cluster, node=own)
            apis = {node.facts.name: node.facts.api or node.api for node in status.nodes if node.facts.api or node.api}
            self._known = ClusterCache(cluster=str(status.cluster), node=own, apis=apis)

    async def _poll_metrics(self, client: NodeClient) -> None:
        trends = {}
        for of, figures in _METRICS.items():
            query: Query = (
                ("since_s", STEP_S * POINTS),
                ("points", POINTS),
                ("of", of),
                *(("figure", one) for one in figures),
            )
            try:
                trends.update(trends_of(await client.series(query)))
            except NodeUnreachableError:
                raise
            except OrcaError:
                continue  # project-scoped tokens cannot read node metrics
        self._put(trends=trends)

    async def _keep_alerts(self, client: NodeClient) -> None:
        async def look() -> None:
            self._alarmed = trio.Event()
            reply = await client.alerts()
            self._put(alerts=reply.alerts)

        while True:
            began = trio.current_time()
            await self._record_errors(Pane.ALERTS, look)
            await trio.sleep(max(AGAIN_S, SHARE * (trio.current_time() - began)))
            with trio.move_on_after(ALERTS_S):
                await self._alarmed.wait()

    def _on_event(self, event: NodeEvent) -> None:
        self._events.append(event)
        self._has_fresh = True
        if event.severity is not Severity.INFO:
            self._alarmed.set()

    async def _publish_streams(self) -> None:
        """Publish new events and log lines in batches, every `PUBLISH_S`."""
        while True:
            await trio.sleep(PUBLISH_S)
            if self._has_fresh:
                self._has_fresh = False
                lines, before = tuple(self._lines), self._line_count - len(self._lines)
                self._put(events=tuple(self._events), lines=lines, lines_before=before)

    def _choose(self) -> None:
        self._chosen.set()

    async def _follow_output(self, client: NodeClient) -> None:
        """Follow the selected service's logs, restarting when the selection changes."""
        while True:
            self._chosen = trio.Event()
            async with trio.open_nursery() as nursery:
                if self._wanted is not None:
                    nursery.start_soon(self._output, client, self._wanted)
                await self._chosen.wait()
                nursery.cancel_scope.cancel()

    async def _output(self, client: NodeClient, service: ServiceId) -> None:
        await trio.sleep(SETTLED_S)
        while True:
            self._lines.clear()
            self._line_count = 0
            self._put(logs_of=service, lines=(), lines_before=0)
            await self._record_errors(Pane.LOGS, partial(self._read_output, client, service))
            await trio.sleep(MEMBERS_S)  # all of its log streams have ended

    async def _read_output(self, client: NodeClient, service: ServiceId) -> None:
        async with client.logs(service=service, follow=True, tail=100, is_redacted=True) as records:
            async for record in records:
                self._lines.append(record)
                self._line_count += 1
                self._has_fresh = True
