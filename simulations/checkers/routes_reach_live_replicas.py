"""Check that proxies route only to replicas that respond: never to a drained one, or to another service."""

from node.proxy.routing.route_table import Target
from orca.model.ids import ServiceId
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.container_engine import Container
from simulations.nodes.node import Daemon, Host


class Routes(NodeChecker):
    """Requests may fail during faults. Without faults none may, even during deploys and drains."""

    name = "routes"

    def requested(self, session: Daemon, service: ServiceId, target: Target | None, is_answered: bool) -> None:
        """Check where a request was routed."""
        if target is not None and session.ingress.has_acknowledged(target.allocation):
            self.fail(f"{session.node} sends a request to {target.allocation}, which it has drained")
        engine = None if target is None else self.cluster.hosts[target.node or session.node].engine
        receiver = None if target is None or engine is None else engine.container_at(target.host)
        if receiver is not None and receiver.assignment.allocation.service != service:
            self.fail(f"{session.node} sends a request for {service} to {receiver.address}, now {receiver.allocation}")
        if self.is_quiet and not is_answered:
            where = "nowhere" if target is None else f"to {target.allocation} on {target.node or session.node}"
            self.fail(f"a request for {service} arrived at {session.node} and went {where}: no response")

    def container(self, host: Host, word: str, container: Container) -> None:
        """Check that, without faults, no request is in flight to a replica when it stops."""
        if word != "stopped" or not self.is_quiet:
            return
        busy = [one.node for one in self.cluster.sessions if one.ingress.in_flight.count(container.allocation)]
        if busy:
            self.fail(f"{container.allocation} on {host.node} stops while {', '.join(busy)} waits for its response")
