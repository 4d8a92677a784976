"""External requests for random services, sent to random running nodes."""

from collections.abc import Callable

from node.proxy.routing.route_table import Target
from orca.model.ids import ServiceId
from simulations.nodes.cluster import Cluster
from simulations.nodes.node import Daemon
from simulations.nodes.operator import domain_of
from simulations.world import World

LASTS_S = 0.1
"""Mean request duration in seconds. Durations are capped at three times this."""


class Traffic:
    """Sends `per_s` requests per second and reports each to `hear(session, service, target, is_answered)`."""

    def __init__(
        self,
        world: World,
        cluster: Cluster,
        services: list[ServiceId],
        per_s: float,
        hear: Callable[[Daemon, ServiceId, Target | None, bool], None],
    ) -> None:
        self.request_count = 0
        self.response_count = 0
        self._world = world
        self._cluster = cluster
        self._services = services
        self._per_s = per_s
        self._on_request = hear
        self._rng = world.random_stream("traffic")

    def start(self) -> None:
        """Start sending requests."""
        self._world.after(self._rng.pause_s(1 / self._per_s), self._next_request)

    def _next_request(self) -> None:
        sessions = [one for one in self._cluster.sessions if one.is_live and not one.lifetime.is_paused]
        if sessions:
            session, service = self._rng.pick(sessions), self._rng.pick(self._services)
            if service in session.replica.state.services:
                self._send(session, service)
        self._world.after(self._rng.pause_s(1 / self._per_s), self._next_request)

    def _send(self, session: Daemon, service: ServiceId) -> None:
        """Choose a target as the proxy does, and check whether it responds."""
        session.ingress.choose(service, domain_of(service), lambda target: self._sent(session, service, target))

    def _sent(self, session: Daemon, service: ServiceId, target: Target | None) -> None:
        is_answered = target is not None and self._is_reached(session, target)
        self.request_count += 1
        self.response_count += is_answered
        self._on_request(session, service, target, is_answered)
        if target is not None and is_answered:
            session.ingress.request(target, min(self._rng.pause_s(LASTS_S), 3 * LASTS_S))

    def _is_reached(self, session: Daemon, target: Target) -> bool:
        to = session.node if target.node is None else target.node
        network = self._cluster.network
        if to != session.node and (network.is_cut(session.node, to) or network.is_cut(to, session.node)):
            return False
        host = self._cluster.hosts[to]
        return (to == session.node or host.is_up) and host.engine.responds(target.allocation)
