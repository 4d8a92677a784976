"""Check that a preempting service does not wait for capacity held by replicas of clearly lower priority."""

from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import Command, CommitPlan
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.service import PREEMPTION_DISTANCE
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.node import Host


class Preemption(NodeChecker):
    """A check that the scenario runs when the cluster is oversubscribed and otherwise idle."""

    name = "precedence"

    def __init__(self) -> None:
        super().__init__()
        self.evictions = 0

    def planned(self, host: Host, command: Command, observed: ObservedState) -> None:
        """Count evictions."""
        self.evictions += len(command.evictions) if isinstance(command, CommitPlan) else 0

    def unmet(self) -> str:
        """Describe a service that is waiting although preemption could place it. Return "" if there is none."""
        leader = self.cluster.leader
        if leader is None:
            return "no leader"
        for service, record in leader.replica.state.services.items():
            running = sum(
                one.is_running and one.assignment.allocation.service == service
                for host in self.cluster.hosts.values()
                for one in host.engine.containers.values()
            )
            if not record.spec.preempts or running >= record.replicas:
                continue
            room = next((one for one in self.cluster.hosts.values() if _has_capacity(leader, one, record)), None)
            if room is not None:
                where = f"lower-priority replicas take its capacity on {room.node}"
                return f"{service} has {running} of {record.replicas} replicas, and {where}"
        return ""


def _has_capacity(leader: Host, host: Host, record: ServiceRecord) -> bool:
    """Return whether a replica fits on the host next to the replicas that it may not evict."""
    state = leader.replica.state
    staying = 0
    for one in state.allocation_table.of_node(host.node).values():
        other = state.services.get(one.service)
        if other is None or one.desired is not DesiredStatus.RUNNING:
            continue
        if other.spec.priority + PREEMPTION_DISTANCE > record.spec.priority:
            staying += state.spec_of(one).resources.cpu_milli or 0
    return staying + (record.spec.resources.cpu_milli or 0) <= host.facts.cpu_milli
