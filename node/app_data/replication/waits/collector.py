"""Collect the recent waits of all nodes when a status needs them.

The nodes are asked in the background. A status waits only a moment for them, and otherwise uses their last responses,
so a node that has just died does not delay it for long.
"""

import math
from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec
import trio
from msgspec.structs import replace

from node.app_data.replication.waits.recent_waits import RecentWaits, WaitsByService, add_up
from node.core.tasks.wakeup import Wakeup
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc, ask_all
from node.mesh.stream_purpose import Purpose
from orca.model.failover.views import FailoverView
from orca.model.ids import NodeId, split_service_id

PATIENCE_S: Final = 0.15
"""How long after the start of a collection a status still waits for it."""
TIMEOUT_S: Final = 2.0
PAUSE_S: Final = 1.0
"""The time between collections, however often a status is asked for."""
RESPONSE_AGE_S_MAX: Final = 60.0

_read_request: Final = reader(msgspec.msgpack.Decoder(None), "request for waits")
_read_response: Final = reader(msgspec.msgpack.Decoder(WaitsByService), "waits")


class WaitCollector:
    """The client and server of `Purpose.WAITS`. `other_nodes` returns the live ones."""

    def __init__(self, mesh: Mesh, own: RecentWaits, other_nodes: Callable[[], Collection[NodeId]]) -> None:
        self._own = own
        self._other_nodes = other_nodes
        self._rpc = Rpc(mesh, Purpose.WAITS, self._report, _read_request, _read_response, timeout_s=TIMEOUT_S)
        self.serve = self._rpc.serve
        self._responses: dict[NodeId, tuple[float, WaitsByService]] = {}
        self._wanted = Wakeup()
        self._collected = trio.Event()
        self._began_at = -math.inf
        self._next_at = -math.inf

    async def run(self) -> None:
        """Ask the other nodes whenever that is wanted, until cancelled."""
        heard = 0
        while True:
            await self._wanted.wait(heard)
            heard = self._wanted.count
            await ask_all(self._other_nodes(), self._ask, TIMEOUT_S)
            self._next_at = trio.current_time() + PAUSE_S
            self._collected.set()

    async def with_waits(self, views: Sequence[FailoverView]) -> tuple[FailoverView, ...]:
        """Return `views` with the waits of their projects' services."""
        if all(view.is_history_only for view in views):
            return tuple(views)

        await self._refresh()
        total = self._total()
        completed = []
        for view in views:
            services = sorted(service for service in total if split_service_id(service)[0] == view.project)
            completed.append(replace(view, waits=tuple(total[service].view(service) for service in services)))
        return tuple(completed)

    async def _refresh(self) -> None:
        if trio.current_time() >= self._next_at:
            self._began_at = trio.current_time()
            self._next_at = math.inf
            self._collected = trio.Event()
            self._wanted.notify()
        with trio.move_on_at(self._began_at + PATIENCE_S):
            await self._collected.wait()

    def _total(self) -> WaitsByService:
        now = trio.current_time()
        reports = [self._own.report(now)]
        for node, (received_at, report) in list(self._responses.items()):
            if now - received_at > RESPONSE_AGE_S_MAX:
                del self._responses[node]
            else:
                reports.append(report)
        return add_up(reports)

    async def _ask(self, node: NodeId) -> None:
        report = await self._rpc.call(node, None)
        self._responses[node] = (trio.current_time(), report)

    async def _report(self, _peer: NodeId, _request: None) -> WaitsByService:
        return self._own.report(trio.current_time())
