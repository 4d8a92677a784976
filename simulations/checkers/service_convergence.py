"""Check that after healing, the cluster reaches its desired state and every node knows it.

Count: each service has the desired number of responding replicas, all of the current revision. Uniqueness: no slot runs
twice, and nothing unwanted runs. Convergence: this holds within a time bound, with the same state on all nodes.
"""

from collections.abc import Callable, Sequence
from typing import Final

from consensus.state.cluster import ServiceRecord
from consensus.state.snapshot import encode_snapshot
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import ContainerImage
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.cluster import Cluster
from simulations.nodes.container_engine import Image
from simulations.nodes.node import Host

SETTLED_WITHIN_S: Final = 120.0
"""Time allowed after the last fault or change: the wait for unreachable nodes, then a rollout of four replicas."""
CHECK_INTERVAL_S: Final = 0.5
SAMPLE_SIZE: Final = 12
"""Minimum number of nodes whose routes and state are checked."""


def can_converge(record: ServiceRecord) -> bool:
    """Return whether the service can converge unaided: its image works and no operator action is pending."""
    source = record.spec.source
    works = isinstance(source, ContainerImage) and source.image.startswith(Image.GOOD.value)
    is_waiting = record.is_staged or record.rollout.is_paused or record.rollout.state is RolloutState.FAILED
    return works and not is_waiting


class ServiceConvergence(NodeChecker):
    """A convergence check that the scenario runs on demand."""

    name = "settled"

    def require(self, what: str, run: Callable[[float], bool], within_s: float = SETTLED_WITHIN_S) -> bool:
        """Run until the cluster converges. `run` advances time and returns whether to continue."""
        began = self.cluster.world.now
        while found := unsettled(self.cluster):
            if self.cluster.world.now - began >= within_s:
                self.fail(f"{within_s:g} s after {what}: {found}")
                return False
            if not run(CHECK_INTERVAL_S):
                return False
        return True


def unsettled(cluster: Cluster) -> str:
    """Describe why the cluster has not converged, or return "" if it has."""
    leader = cluster.leader
    if leader is None:
        return "no leader"
    looks = (_behind, _unwanted, _missing, _unrouted, _differs)
    return next((found for look in looks if (found := look(cluster, leader))), "")


def _behind(cluster: Cluster, leader: Host) -> str:
    """Describe a node that is down or has not applied everything."""
    for host in cluster.hosts.values():
        if not host.is_up:
            return f"{host.node} is down"
        if host.replica.applied != leader.replica.applied:
            return f"{host.node} has applied {host.replica.applied}, the leader {leader.replica.applied}"
    return ""


def _differs(cluster: Cluster, leader: Host) -> str:
    """Describe a node whose state differs at the same applied index. Slow, so it is checked last."""
    state = encode_snapshot(leader.replica.state)
    for host in _sample(list(cluster.hosts.values())):
        if encode_snapshot(host.replica.state) != state:
            return f"{host.node} and {leader.node} have applied the same entries but have different states"
    return ""


def _unwanted(cluster: Cluster, leader: Host) -> str:
    """Describe a container that should not be running."""
    state = leader.replica.state
    slots: dict[tuple[str, int], AllocationId] = {}
    for host in cluster.hosts.values():
        for name, container in host.engine.containers.items():
            one = state.allocations.get(name)
            if not container.is_running:
                continue
            if one is None or one.node != host.node or one.desired is not DesiredStatus.RUNNING:
                return f"{name} runs on {host.node} but is not assigned there"
            record = state.services.get(one.service)
            is_current = record is not None and record.current.template == one.template
            other = slots.setdefault((one.service, one.slot), name) if is_current else name
            if other != name:
                return f"{name} and {other} both run as slot {one.slot} of {one.service}"
    return ""


def _missing(cluster: Cluster, leader: Host) -> str:
    """Describe a service whose replicas do not all respond."""
    state = leader.replica.state
    for service, record in state.services.items():
        replicas = [
            one for one in state.allocation_table.of_service(service).values() if one.desired is DesiredStatus.RUNNING
        ]
        if not can_converge(record):
            continue
        if record.rollout.state is not RolloutState.COMPLETED:
            return f"the rollout of {service} is {record.rollout.state.value} ({record.rollout.message})"
        current = [one for one in replicas if one.template == record.current.template and _responds(cluster, one)]
        if len(replicas) != record.replicas or len(current) != record.replicas:
            why = leader.replica.replica.blocked.get(service, "")
            return f"{service} wants {record.replicas} replicas, has {len(replicas)}, {len(current)} respond {why}"
    return ""


def _sample[T](nodes: Sequence[T]) -> Sequence[T]:
    """Sample the nodes of a large cluster, because checking all of them takes seconds."""
    return nodes[:: max(1, len(nodes) // SAMPLE_SIZE)]


def _responds(cluster: Cluster, one: Allocation) -> bool:
    return cluster.hosts[one.node].engine.responds(one.id)


def _unrouted(cluster: Cluster, leader: Host) -> str:
    """Describe a node that does not route to exactly the desired replicas."""
    state = leader.replica.state
    for session in _sample(cluster.sessions):
        for service, record in state.services.items():
            if not can_converge(record):
                continue
            replicas = state.allocation_table.of_service(service).values()
            wanted = sorted(one.id for one in replicas if one.desired is DesiredStatus.RUNNING)
            targets = sorted(one.allocation for one in session.ingress.table(service).targets())
            if targets != wanted:
                return f"{session.node} routes {service} to {targets}; {wanted} respond"
    return ""
