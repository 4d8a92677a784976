"""Decide whose each address on this host is, and so what its packets wait for. No I/O."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.stop_order import ending_services
from node.network.address_leases import Lease
from node.network.held_projects import guarded_projects, project_hold
from node.network.packet_hold.policy import Holds, ResolvedNames, Sender, sender_of
from node.runtime.network_attachment_types import Neighbour
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.connectivity import network_id
from orca.model.spec.service import ServiceSpec


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """Packets from the `bridges` follow the rule of their source address among the `senders`, or pass for `others`.

    Any other source waits for what its bridge has in `unknown`. The `insiders` of a project are the addresses of its
    services and replicas.
    """

    bridges: frozenset[str] = frozenset()
    senders: dict[str, Sender] = {}
    others: frozenset[str] = frozenset()
    unknown: dict[str, Holds] = {}
    insiders: dict[ProjectName, frozenset[str]] = {}

    @property
    def queues(self) -> set[Holds]:
        """What the packets of each queue wait for."""
        return {sender.holds for sender in self.senders.values()}.union(self.unknown.values()) - {()}


class Host(NamedTuple):
    """What is known about this host. `networks` has the identity of the network of each bridge."""

    containers: Sequence[Neighbour]
    leases: Mapping[str, Lease]
    networks: Mapping[str, str]
    names: ResolvedNames


class _Holder(NamedTuple):
    """The container at an address. Both are None unless it is a replica of this node."""

    allocation: AllocationId | None
    project: ProjectName | None


class Planner:
    """Plans for node `own`. `cluster_addresses` returns those of a service, and of its replicas on other nodes."""

    def __init__(self, own: NodeId, cluster_addresses: Callable[[ServiceId], Iterable[str]]) -> None:
        self._own = own
        self._cluster_addresses = cluster_addresses
        self._last_senders: dict[AllocationId, Sender | None] = {}
        """The rule that each replica had when it was last meant to run."""

    def plan(self, state: ClusterState, host: Host) -> Plan:
        """Return the plan for the present state. Call this at each change of that."""
        placed = state.allocation_table.of_node(self._own)
        wanted = {name: _spec_of(state, one) for name, one in placed.items() if one.desired is DesiredStatus.RUNNING}
        senders = {name: sender_of(state, spec, host.names) for name, spec in wanted.items()}
        for container in host.containers:
            if container.allocation is not None and container.allocation not in wanted:
                senders[container.allocation] = self._stopping_sender(state, container)
        self._last_senders = senders

        # Where a replica is about to start, its address may be any that is not known to be another's.
        starting: dict[str, list[Sender]] = {}
        for name, spec in wanted.items():
            if (sender := senders[name]) is not None:
                for bridge in _bridges_of(spec, host.networks):
                    starting.setdefault(bridge, []).append(sender)
        bridges = set(starting)
        for container in host.containers:
            if container.allocation is not None and senders[container.allocation] is not None:
                bridges.update(container.addresses.values())

        holders = _holders(host, wanted, bridges)
        by_address = {address: senders[one.allocation] if one.allocation else None for address, one in holders.items()}
        held = {address: sender for address, sender in by_address.items() if sender is not None}
        insiders = {}
        ending = ending_services(state).values() if held else ()
        for project in sorted({sender.project for sender in held.values()}):
            addresses = {address for address, holder in holders.items() if holder.project == project}
            removed = (service for service in ending if service.spec.project == project)
            for service in (*state.service_table.of_projects(project), *removed):
                addresses.update(self._cluster_addresses(service.id))
            insiders[project] = frozenset(addresses)

        return Plan(
            bridges=frozenset(bridges),
            senders=held,
            others=frozenset(by_address.keys() - held.keys()),
            unknown={bridge: _strictest(candidates) for bridge, candidates in starting.items()},
            insiders=insiders,
        )

    def _stopping_sender(self, state: ClusterState, container: Neighbour) -> Sender | None:
        """A replica that is being stopped keeps its ownership, and sends nothing once that has ended.

        The entry that begins an unplanned ownership also stops the project's replicas. They may have written to the
        former owner, which the new one cannot vouch for.
        """
        project = container.project
        if container.allocation is None or project not in guarded_projects(state):
            return None

        silent = Sender(project=project)
        last = self._last_senders.get(container.allocation, silent)  # a new daemon cannot know its ownership
        if last is None:
            return None
        present = project_hold(state, project)
        if present is None or any((hold.group, hold.epoch) != (present.group, present.epoch) for hold in last.holds):
            return silent
        return last


def _holders(host: Host, wanted: Mapping[AllocationId, ServiceSpec], bridges: set[str]) -> dict[str, _Holder]:
    """Return who has each address on `bridges`. A leased one is known before its container starts."""
    holders = {}
    for address, lease in host.leases.items():
        spec = wanted.get(lease.holders[-1])
        if spec is not None and not bridges.isdisjoint(_bridges_of(spec, host.networks)):
            holders[address] = _Holder(lease.holders[-1], spec.project)
    for container in host.containers:
        for address, bridge in container.addresses.items():
            if bridge in bridges:
                holders[address] = _Holder(container.allocation, container.project)
    return holders


def _spec_of(state: ClusterState, allocation: Allocation) -> ServiceSpec:
    """Exemptions change without a new container, so the service's present ones count."""
    spec = state.spec_of(allocation)
    record = state.services.get(allocation.service)
    return spec if record is None else replace(spec, ingress=record.spec.ingress, failover=record.spec.failover)


def _bridges_of(spec: ServiceSpec, networks: Mapping[str, str]) -> set[str]:
    joined = {network_id(spec, network) for network in spec.networks}
    return {bridge for bridge, network in networks.items() if network in joined}


def _strictest(senders: Sequence[Sender]) -> Holds:
    """Return what a packet must wait for if it may be from any of `senders`."""
    if not all(sender.holds for sender in senders):
        return ()
    holds = {hold.project: replace(hold, service="") for sender in senders for hold in sender.holds}
    return tuple(holds[project] for project in sorted(holds))
