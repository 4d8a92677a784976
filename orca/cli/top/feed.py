"""Looks at a node, in a thread of its own, and at another one when it dies."""

import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final

import msgspec
import trio

from orca.cli.program import single
from orca.cli.top.news import EVENTS_KEPT, LINES_KEPT, POINTS, STEP_S, News, trends_of
from orca.cli.top.panes import Pane
from orca.client import NodeClient
from orca.client.reads import Query
from orca.commands.events import follow_events
from orca.errors import NodeUnreachableError, OrcaError
from orca.model.event import NodeEvent, Severity
from orca.model.ids import ServiceId
from orca.model.view import LogRecord
from orca.repl.known import Known
from orca.repl.moving import successor

MEMBERS_S: Final = 2.0
NODES_S: Final = 20.0
"""What nodes say of themselves changes seldom, and comes with everything else that there is."""
ALERTS_S: Final = 10.0
FIGURES_S: Final = 5.0
AGAIN_S: Final = 1.0
SHARE: Final = 20
"""What took a second is not asked again before 20 more: looking is never what keeps a node busy."""
SETTLED_S: Final = 0.3
"""The cursor rests for so long before logs are asked for."""
TOLD_S: Final = 0.25
_FIGURES: Final = {
    "nodes": (
        *("node_cpu_share", "node_memory_share", "disk_free_share"),
        *("gpu_busy_share", "gpu_memory_share", "gpu_celsius", "gpu_watts"),
    ),
    "services": ("answers_per_s", "error_share", "latency_p95_s"),
    "copies": ("cpu_milli", "memory_bytes"),
}


class Feed:
    """`news` is the newest of everything, read by whoever draws; `wake` is called when that should be soon."""

    def __init__(
        self,
        address: str,
        open_client: Callable[[str], AbstractAsyncContextManager[NodeClient]],
        ask: Callable[[str], Known],
        wake: Callable[[], None],
    ) -> None:
        self.news = News(address=address)
        self._open_client = open_client
        self._ask = ask
        self._wake = wake
        self._known = Known()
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

    # ------------------------------------------------------------------ from the thread that draws

    def start(self) -> None:
        """Begin to look."""
        self._thread.start()

    def stop(self) -> None:
        """Look no more."""
        self._tell(self._scope.cancel)
        self._thread.join(timeout=2)

    def follow_logs(self, service: ServiceId | None) -> None:
        """Whose output is looked at from now on."""
        if service != self._wanted:
            self._wanted = service
            self._tell(self._choose)

    def look_again(self) -> None:
        """Something was changed that is looked at seldom."""
        self._nodes_due = 0.0

    def _tell(self, do: Callable[[], None]) -> None:
        if self._token is not None:
            try:
                self._token.run_sync_soon(do)
            except trio.RunFinishedError:
                return

    # ------------------------------------------------------------------ the thread that looks

    def _work(self) -> None:
        trio.run(self._run)

    async def _run(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        with self._scope:
            while True:
                try:
                    async with self._open_client(self.news.address) as client:
                        await self._look(client)
                except Exception as error:
                    cause = single(error)
                    if not isinstance(cause, OrcaError):
                        raise
                    self._put(problem=cause.message)
                self._wake()
                await self._move()

    def _put(self, **changes: object) -> None:
        self.news = msgspec.structs.replace(self.news, **changes)

    async def _move(self) -> None:
        """Find a node that answers: the same, or another one of its cluster."""
        await trio.sleep(AGAIN_S)
        try:
            await trio.to_thread.run_sync(self._ask, self.news.address)
        except NodeUnreachableError as error:
            try:
                found = await trio.to_thread.run_sync(successor, self._known, self._ask)
            except NodeUnreachableError as nobody:
                self._put(problem=f"{self._known.node} does not answer, and {nobody.message}")
                return
            if found is None:
                self._put(problem=f"{error.message}; nobody else answers")
                return
            address, known = found
            moved = f"{self._known.node} does not answer; looking at {known.node} now"
            self._put(address=address, moved=moved, node=known.node)
        except OrcaError as error:
            self._put(problem=error.message)

    async def _look(self, client: NodeClient) -> None:
        """Until the node does not answer any more."""
        await self._cluster(client)
        self._events.clear()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._services, client)
            nursery.start_soon(self._refused, Pane.EVENTS, partial(follow_events, client, self._happened, limit=100))
            nursery.start_soon(self._follow_output, client)
            nursery.start_soon(self._again, MEMBERS_S, Pane.NODES, partial(self._cluster, client))
            nursery.start_soon(self._again, FIGURES_S, None, partial(self._figures, client))
            nursery.start_soon(self._keep_alerts, client)
            nursery.start_soon(self._tell_streams)

    async def _again(self, every_s: float, pane: Pane | None, look: Callable[[], Awaitable[None]]) -> None:
        while True:
            began = trio.current_time()
            await self._refused(pane, look)
            await trio.sleep(max(every_s, SHARE * (trio.current_time() - began)))

    async def _refused(self, pane: Pane | None, look: Callable[[], Awaitable[None]]) -> None:
        """Look, and note in the pane what the node refuses; that it does not answer is for who called."""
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
                self._put(services=reply.services, at_ms=reply.observation.at_ms, heard_s=time.monotonic())
                if is_first:
                    self._wake()
        raise NodeUnreachableError("the node ended the stream")

    async def _cluster(self, client: NodeClient) -> None:
        """Members; and the nodes' own words, when members are others or it is time."""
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
            self._known = Known(cluster=str(status.cluster), node=own, apis=apis)

    async def _figures(self, client: NodeClient) -> None:
        trends = {}
        for of, figures in _FIGURES.items():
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
                continue  # who is limited to projects sees no figures of nodes
        self._put(trends=trends)

    async def _keep_alerts(self, client: NodeClient) -> None:
        async def look() -> None:
            self._alarmed = trio.Event()
            reply = await client.alerts()
            self._put(alerts=reply.alerts)

        while True:
            began = trio.current_time()
            await self._refused(Pane.ALERTS, look)
            await trio.sleep(max(AGAIN_S, SHARE * (trio.current_time() - began)))
            with trio.move_on_after(ALERTS_S):
                await self._alarmed.wait()

    # ------------------------------------------------------------------ streams

    def _happened(self, event: NodeEvent) -> None:
        self._events.append(event)
        self._has_fresh = True
        if event.severity is not Severity.INFO:
            self._alarmed.set()

    async def _tell_streams(self) -> None:
        """What came in a quarter of a second is told at once, however much it was."""
        while True:
            await trio.sleep(TOLD_S)
            if self._has_fresh:
                self._has_fresh = False
                lines, before = tuple(self._lines), self._line_count - len(self._lines)
                self._put(events=tuple(self._events), lines=lines, lines_before=before)

    def _choose(self) -> None:
        self._chosen.set()

    async def _follow_output(self, client: NodeClient) -> None:
        """The output of the service that is looked at, and of another one when that is chosen."""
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
            await self._refused(Pane.LOGS, partial(self._read_output, client, service))
            await trio.sleep(MEMBERS_S)  # none of its copies says anything any more

    async def _read_output(self, client: NodeClient, service: ServiceId) -> None:
        async with client.logs(service=service, follow=True, tail=100) as records:
            async for record in records:
                self._lines.append(record)
                self._line_count += 1
                self._has_fresh = True
