"""Keep the proxy's route table in sync with desired and observed state."""

import math
import time
from collections.abc import Callable
from typing import Final

import trio

from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.state.proposer import Log
from node.core.tasks.callback_hooks import Hook
from node.ingress.incremental_route_builder import RouteCache
from node.ingress.route_builder import direct_address, is_served
from node.ingress.route_views import route_views
from node.proxy.server import ProxyServer
from orca.model.ids import AllocationId, NodeId
from orca.model.ingress.routes import RouteView
from orca.model.replicas.allocation import DesiredStatus

_REST_FACTOR: Final = 10
"""Routes that follow statuses take about a tenth of the node's time, measured over `_BURST_S`."""
_BURST_S: Final = 0.5
_REST_S_MAX: Final = 2.0
_STRETCH_MAX: Final = 10


class RoutePublisher:
    """Rebuilds only the routes whose inputs changed. `reachable` returns the nodes with a working tunnel."""

    def __init__(
        self,
        node: NodeId,
        replica: Log,
        observed: WatchedObservedTable,
        proxy: ProxyServer,
        reachable: Callable[[], frozenset[NodeId]],
    ) -> None:
        self._reachable = reachable
        self._node = node
        self._replica = replica
        self._observed = observed
        self._proxy = proxy
        self._routing = RouteCache(node)
        self._rested_at = -math.inf
        self._is_followed = False
        self._is_behind = False
        self.on_ingress_ports = Hook[[dict[str, int]]]()

    def publish(self) -> None:
        """Give the proxy the current routes."""
        self._is_behind = False
        table = self._routing.changed(self._replica.state, self._observed, self._reachable())
        if table is not None:
            self._proxy.set_table(table)

    def publish_statuses(self) -> None:
        """Like `publish`, but in a flood of statuses leave it to `follow`, which takes many at a time."""
        now = trio.current_time()
        if now < self._rested_at - _BURST_S:
            self._is_behind = True
            return

        began_s = time.thread_time()
        self.publish()
        # A busy host stretches the work. But a small table must not wait because the process was paused once.
        cpu_s = time.thread_time() - began_s
        took_s = min(max(cpu_s, trio.current_time() - now), cpu_s * _STRETCH_MAX)
        self._rested_at = max(self._rested_at, trio.current_time()) + min(took_s * _REST_FACTOR, _REST_S_MAX)

    def peers_changed(self) -> None:
        """Let `follow` publish in its next turn, because one gossip message can have hundreds of statuses."""
        if self._is_followed:
            self._is_behind = True
        else:
            self.publish_statuses()

    async def follow(self) -> None:
        """Publish what was put off, and switch between the tunnel and the mesh as tunnels come and go."""
        self._is_followed = True
        while True:
            reachable = self._reachable()
            self.publish_statuses()
            while self._reachable() == reachable and not self._is_behind:
                await self._observed.wait_change(self._observed.changes)
            await trio.sleep_until(self._rested_at - _BURST_S)

    def is_direct(self, allocation: AllocationId) -> bool:
        """Return whether a replica is meant to keep running, and is reached without its node's daemon."""
        state, status = self._replica.state, self._observed.statuses.get(allocation)
        placed = state.allocations.get(allocation)
        if placed is None or placed.desired is not DesiredStatus.RUNNING or status is None:
            return False
        return bool(direct_address(state.services[placed.service], status, self._reachable()))

    def outlives_daemon(self, allocation: AllocationId) -> bool:
        """Return whether a replica stays in the routes while its daemon is down, because no other node has one."""
        if not self.is_direct(allocation):
            return False
        placed = self._replica.state.allocations[allocation]
        return all(one.node == placed.node for one in self._routing.targets_of(placed.service))

    def set_ingress_ports(self, ports: dict[str, int]) -> None:
        """Record the ports of the ingress, by scheme. A service that publishes 80 or 443 shares them."""
        self._routing.set_ingress_ports(ports)
        self.on_ingress_ports(ports)
        self.publish()

    def route_webhooks(self, port: int) -> None:
        """Send webhook calls to this loopback port."""
        self._routing.calls_port = port
        self.publish()

    def route_dashboard(self, port: int) -> None:
        """Send the requests for the dashboard's domain to this loopback port."""
        self._routing.api_port = port
        self.publish()

    def views(self) -> tuple[RouteView, ...]:
        """Return the routes as the API shows them."""
        observed = self._observed
        return route_views(self._replica.state, observed.statuses, self._node, observed.nodes, self._proxy.ejected())

    def local_targets(self) -> tuple[AllocationId, ...]:
        """Return the replicas on this node that may receive requests."""
        state = self._replica.state
        served = {name for name, record in state.services.items() if is_served(record)}
        local = state.allocation_table.of_node(self._node).values()
        return tuple(one.id for one in local if one.desired is DesiredStatus.RUNNING and one.service in served)
