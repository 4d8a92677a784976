"""Check that two replicas of a singleton never run at the same time, anywhere."""

from orca.model.ids import LeaseEpoch, ServiceId
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.container_engine import Container
from simulations.nodes.node import Host


class Singletons(NodeChecker):
    """Inspects the engines of all hosts, including partitioned hosts and those whose daemon is down."""

    name = "singletons"

    def __init__(self) -> None:
        super().__init__()
        self.starts = 0
        self._fences: dict[ServiceId, LeaseEpoch] = {}

    def container(self, host: Host, word: str, container: Container) -> None:
        """Check that a starting replica is the only one running, and that its fencing token has not decreased."""
        assignment = container.assignment
        service, fence = assignment.allocation.service, assignment.permit.fence
        if word != "started" or assignment.spec.singleton is None:
            return
        self.starts += 1
        others = [
            f"{one.allocation} on {other.node}"
            for other in self.cluster.hosts.values()
            for one in other.engine.containers.values()
            if one.is_running and one is not container and one.assignment.allocation.service == service
        ]
        if others:
            self.fail(f"{container.allocation} of {service} starts on {host.node} while {', '.join(others)} runs")
        if fence is None:
            self.fail(f"{container.allocation} of {service} starts on {host.node} without a lease")
        elif fence < self._fences.get(service, 0):
            self.fail(f"{container.allocation} has fencing token {fence}, but {self._fences[service]} was used before")
        else:
            self._fences[service] = fence
