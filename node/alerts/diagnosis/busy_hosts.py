"""Find the hosts whose CPU is saturated, from the nodes' time series."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import trio

from node.api.caller import Caller
from node.api.query_param_types import SeriesOf, SeriesQuery
from orca.model.ids import NodeId
from orca.model.monitoring.timeseries import SeriesReply
from orca.model.services.views import ServiceView

SATURATED_SHARE: Final = 0.9
_LAST_MINUTE: Final = SeriesQuery(since_s=60, points=6, of=SeriesOf.NODES, figure=("node_cpu_share",))
ReadSeries = Callable[[Caller, SeriesQuery], Awaitable[SeriesReply]]


class BusyHosts:
    """Queries all nodes, at most once in `interval_s`."""

    def __init__(self, read: Callable[[SeriesQuery], Awaitable[SeriesReply]], interval_s: float) -> None:
        self._read = read
        self._interval_s = interval_s
        self._read_at = -math.inf
        self._names: dict[NodeId, str] = {}

    async def refresh(self, deadline: float) -> None:
        """Measure again if that is due. Without a response by `deadline`, no host counts as busy."""
        if trio.current_time() - self._read_at < self._interval_s:
            return
        names = {}
        with trio.move_on_at(deadline):
            for one in (await self._read(_LAST_MINUTE)).series:
                if one.points and sum(point.mean for point in one.points) / len(one.points) >= SATURATED_SHARE:
                    names[one.node] = one.node_name
        self._names, self._read_at = names, trio.current_time()

    def of(self, service: ServiceView) -> tuple[str, ...]:
        """Return the names of the busy hosts that have a replica of `service`."""
        return tuple(sorted({self._names[one.node] for one in service.allocations if one.node in self._names}))
