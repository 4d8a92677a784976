"""Run a `Member` for each local replica of a replicated database, and publish its reports."""

import contextlib
import math
from collections.abc import Callable
from ipaddress import ip_address
from typing import Final

import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.postgres.group import PostgresGroup
from consensus.postgres.health import reports_of
from node.app_data.postgres.member import Decision, Surroundings
from node.app_data.postgres.member_loop import MemberLoop
from node.core.state.observed_state_watch import WatchedObservedTable
from node.runtime.interface import Runtime
from orca.errors import OrcaError
from orca.model.ids import AllocationId, NodeId
from orca.model.postgres import PostgresReport
from orca.model.replicas.allocation import DesiredStatus

_RETRY_S: Final = 0.3


class MemberDriver:
    """Connects the members on `node` to the cluster's state."""

    def __init__(self, node: NodeId, replica: ReplicaDriver, observed: WatchedObservedTable) -> None:
        self._node = node
        self._replica = replica
        self._observed = observed
        self._loops: dict[AllocationId, tuple[MemberLoop, trio.CancelScope]] = {}
        self._started, self._starts = trio.open_memory_channel[tuple[AllocationId, MemberLoop, trio.CancelScope]](
            math.inf
        )
        self._is_current = False

    def start(self, allocation: AllocationId, runtime: Runtime, publish: Callable[[Decision], None]) -> None:
        """Manage a running container, and `publish` every decision about it."""
        self.stop(allocation)
        loop = MemberLoop(
            self._node, lambda request: runtime.exec(allocation, request), lambda: self._orders(allocation), publish
        )
        self._loops[allocation] = (loop, scope := trio.CancelScope())
        self._started.send_nowait((allocation, loop, scope))

    def stop(self, allocation: AllocationId) -> None:
        """Stop managing a container."""
        if allocation in self._loops:
            self._loops.pop(allocation)[1].cancel()

    def report_of(self, allocation: AllocationId) -> PostgresReport | None:
        """Return the latest report about a managed container."""
        return self._loops[allocation][0].report if allocation in self._loops else None

    async def run(self) -> None:
        """Run until cancelled."""
        async with trio.open_nursery() as nursery:
            async for allocation, loop, scope in self._starts:
                nursery.start_soon(self._manage, allocation, loop, scope)

    async def _manage(self, allocation: AllocationId, loop: MemberLoop, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._catch_up)
                nursery.start_soon(loop.run)
                await self._announce_news(allocation, loop)

    async def _catch_up(self) -> None:
        while not self._is_current:
            with contextlib.suppress(OrcaError):
                await self._replica.read_barrier()
                self._is_current = True
            await trio.sleep(_RETRY_S)

    async def _announce_news(self, allocation: AllocationId, loop: MemberLoop) -> None:
        known = None
        while True:
            changes, orders = self._observed.changes, self._orders(allocation)
            if orders is not None:
                group, around = orders
                peers = {node: replace(report, lags={}) for node, report in around.peers.items()}
                if (group, around.upstream, peers) != known:
                    known = (group, around.upstream, peers)
                    loop.hurry()
            await self._observed.wait_change(changes)

    def _orders(self, allocation: AllocationId) -> tuple[PostgresGroup, Surroundings] | None:
        """Return the group of a replica that is to run, and what is known about its other members."""
        state, observed = self._replica.state, self._observed
        own = state.allocations.get(allocation)
        group = None if own is None or own.desired is not DesiredStatus.RUNNING else state.postgres.get(own.service)
        if own is None or group is None:
            return None
        others = [one for one in state.allocation_table.of_service(own.service).values() if one.node != self._node]
        upstream = ""
        for other in others:
            status = observed.statuses.get(other.id)
            if other.node == group.primary and other.desired is DesiredStatus.RUNNING and status and status.address:
                with contextlib.suppress(ValueError):
                    upstream = str(ip_address(status.address))
        peers = reports_of(group, others, observed.statuses.get, observed.nodes)
        return group, Surroundings(upstream=upstream, peers=peers, is_current=self._is_current)
