"""Feasibility checks: which nodes can take an allocation, and why the others cannot."""

import enum
from collections.abc import Iterable
from typing import Final

import msgspec

from consensus.scheduler.placement.architecture import architecture_mismatch
from consensus.scheduler.placement.node_snapshot import NODE_REPLICAS_MAX, NodeSnapshot
from orca.model.ids import NodeId, ServiceId, service_id
from orca.model.nodes.facts import WITNESS_REFUSAL, NodeFacts
from orca.model.nodes.placement_constraint import attribute_of, parse_constraint, shown_attribute
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.connectivity import options_of
from orca.model.spec.gpu import GpuRequest
from orca.model.spec.service import Protocol, Resources, RuntimeKind, ServiceSpec
from orca.model.units import format_bytes, format_cpu

PublishedPort = tuple[int, Protocol]


class Outlook(enum.Enum):
    """Whether a rejection can clear without operator action."""

    PASSING = "passing"
    ENGINE_AWAY = "engine away"
    LASTING = "lasting"


class Infeasibility(msgspec.Struct, frozen=True):
    """The reason a node cannot take another allocation."""

    reason: str
    outlook: Outlook = Outlook.PASSING


class Blocker(msgspec.Struct, frozen=True, kw_only=True):
    """The reason a service is blocked, and how long to wait (None: until the rollout deadline)."""

    reason: str = ""
    patience_ms: int | None = None


PATIENCE_MS: Final = {Outlook.LASTING: 3_000, Outlook.ENGINE_AWAY: 15_000}
"""Time to wait for an allocation that no node can take.

Nodes do not grow, so this only has to cover the time for a leader to discover all nodes, or 15 s for an engine to
restart.
"""


class Usage(msgspec.Struct, kw_only=True):
    """The resources reserved on one node; grows during planning.

    The reservations decide whether a replica fits. The ceilings only rank nodes: they add up the limits, and the
    reservations of the replicas that have no limit.
    """

    cpu_milli: int = 0
    memory_bytes: int = 0
    cpu_milli_ceiling: int = 0
    memory_bytes_ceiling: int = 0
    replicas: int = 0
    gpus: set[str] = set()
    replicas_by_service: dict[ServiceId, int] = {}
    host_ports: dict[PublishedPort, list[ServiceId]] = {}

    def add(self, spec: ServiceSpec, number: int = 1) -> None:
        """Reserve `number` more allocations of `spec`."""
        service = spec.id
        self._count(spec.resources, number)
        self.replicas_by_service[service] = self.replicas_by_service.get(service, 0) + number
        for published in published_ports(spec) if spec.ports else ():
            self.host_ports.setdefault(published, []).append(service)

    def remove(self, spec: ServiceSpec, number: int = 1) -> None:
        """Undo an `add` with the same arguments."""
        self._count(spec.resources, -number)
        left = self.replicas_by_service[spec.id] - number
        if left:
            self.replicas_by_service[spec.id] = left
        else:
            del self.replicas_by_service[spec.id]
        for published in published_ports(spec):
            holders = self.host_ports[published]
            holders.remove(spec.id)
            if not holders:
                del self.host_ports[published]

    def _count(self, resources: Resources, number: int) -> None:
        reservation = resources.reservation
        self.cpu_milli += number * reservation.cpu_milli
        self.memory_bytes += number * reservation.memory_bytes
        self.cpu_milli_ceiling += number * (resources.cpu_milli or reservation.cpu_milli)
        self.memory_bytes_ceiling += number * (resources.memory_bytes or reservation.memory_bytes)
        self.replicas += number


class AllowedNodes(msgspec.Struct, frozen=True):
    """The only nodes that an allocation can run on, and why. With `ignores_cordon`, they may be cordoned or drained."""

    nodes: frozenset[NodeId]
    reason: str
    ignores_cordon: bool = False


def free_gpus(wanted: GpuRequest, node: NodeFacts, usage: Usage) -> list[str]:
    """Return the matching unreserved GPUs of `node`, smallest first so that larger ones stay free."""
    fitting = [one for one in node.gpus if wanted.fits(one) and one.id not in usage.gpus]
    return [one.id for one in sorted(fitting, key=lambda one: (one.memory_bytes, one.id))]


def published_ports(spec: ServiceSpec) -> tuple[PublishedPort, ...]:
    """Return the host ports that each allocation of `spec` occupies."""
    return tuple((port.host_port, port.protocol) for port in spec.ports if port.host_port is not None)


def check_node(
    spec: ServiceSpec, site: NodeSnapshot, usage: Usage, bounds: AllowedNodes | None = None
) -> Infeasibility | None:
    """Return why `site` cannot take another allocation of `spec`, or None. Permanent reasons come first."""
    return (
        check_static_fit(spec, site)
        or _check_allowed_nodes(site, bounds)
        or _check_node_ports(spec, site.facts)
        or _check_cordon(site, bounds)
        or check_availability(spec, site)
        or check_current_usage(spec, site, usage)
    )


def check_current_usage(spec: ServiceSpec, site: NodeSnapshot, usage: Usage) -> Infeasibility | None:
    """Run the checks that depend on other allocations on `site`, the only ones that a placement can change."""
    return (
        _check_free_capacity(spec, site.facts, usage)
        or _check_ports(spec, usage)
        or _check_affinity(spec, usage)
        or _check_replica_count(usage)
    )


def check_static_fit(spec: ServiceSpec, site: NodeSnapshot) -> Infeasibility | None:
    """Run the checks that do not depend on what else runs on `site`."""
    return (
        _check_role(site)
        or _check_runtime(spec, site.facts)
        or _check_placement(spec, site)
        or _check_constraints(spec, site)
        or _check_architecture(spec, site)
        or _check_total_capacity(spec, site.facts)
    )


def misplacement(spec: ServiceSpec, site: NodeSnapshot) -> str:
    """Return why an allocation of `spec` no longer belongs on `site`, or an empty string."""
    found = _check_role(site) or _check_placement(spec, site) or _check_constraints(spec, site)
    return "" if found is None else found.reason


def patience_ms(refusals: Iterable[Infeasibility]) -> int | None:
    """Return how long to wait for a node, going by the rejection that is most likely to clear."""
    outlooks = [one.outlook for one in refusals]
    if not outlooks or Outlook.PASSING in outlooks:
        return None
    return max(PATIENCE_MS[one] for one in outlooks)


def _check_role(site: NodeSnapshot) -> Infeasibility | None:
    return Infeasibility(WITNESS_REFUSAL, Outlook.LASTING) if site.is_witness else None


def _check_runtime(spec: ServiceSpec, node: NodeFacts) -> Infeasibility | None:
    # A node that has not yet probed its runtimes reports none.
    if not node.runtimes or any(runtime.kind is spec.runtime for runtime in node.runtimes):
        return None
    return Infeasibility(f"has no {spec.runtime.value} runtime", Outlook.LASTING)


def _check_allowed_nodes(site: NodeSnapshot, bounds: AllowedNodes | None) -> Infeasibility | None:
    if bounds is None or site.id in bounds.nodes:
        return None
    return Infeasibility(f"{bounds.reason}", Outlook.LASTING)


def _check_cordon(site: NodeSnapshot, bounds: AllowedNodes | None) -> Infeasibility | None:
    reason = site.ineligible_reason
    return Infeasibility(reason) if reason and not (bounds and bounds.ignores_cordon) else None


def check_availability(spec: ServiceSpec, site: NodeSnapshot) -> Infeasibility | None:
    """Return why `site` cannot start anything of this runtime at the moment, or None."""
    node = site.facts
    if not node.accepts_work:
        return Infeasibility(node.refusal or "is not accepting new work")
    if replicates_itself(spec) and node.subnet_problem:
        return Infeasibility(f"has no cluster addresses, which replication needs: {node.subnet_problem}")
    for runtime in node.runtimes:
        if runtime.kind is spec.runtime:
            if runtime.is_available:
                return None
            why = runtime.reason or "unknown reason"
            return Infeasibility(f"has no working {spec.runtime.value} runtime: {why}", Outlook.ENGINE_AWAY)
    return Infeasibility(f"has no {spec.runtime.value} runtime")


def _check_placement(spec: ServiceSpec, site: NodeSnapshot) -> Infeasibility | None:
    placement, node, labels = spec.placement, site.facts, site.labels
    if placement.node is not None and placement.node not in {node.id, node.name}:
        return Infeasibility(f"does not match placement.node {placement.node}", Outlook.LASTING)
    for key, value in placement.labels.items():
        if labels.get(key) != value:
            has = labels.get(key, "not set")
            return Infeasibility(f"label {key} is {has}, but placement.labels requires {value}", Outlook.LASTING)
    if placement.spread is not None and placement.spread not in labels:
        return Infeasibility(f"has no label {placement.spread} to spread over", Outlook.LASTING)
    return None


def _check_constraints(spec: ServiceSpec, site: NodeSnapshot) -> Infeasibility | None:
    for text in spec.placement.constraints:
        constraint = parse_constraint(text)
        value = attribute_of(site.facts, site.labels, constraint.attribute)
        if not constraint.holds_for(value):
            has = "not set" if value is None else value or "empty"
            return Infeasibility(
                f"{shown_attribute(constraint.attribute)} is {has}, but a constraint requires {text}", Outlook.LASTING
            )
    return None


def _check_architecture(spec: ServiceSpec, site: NodeSnapshot) -> Infeasibility | None:
    reason = architecture_mismatch(spec, site)
    return Infeasibility(reason, Outlook.LASTING) if reason else None


def _check_total_capacity(spec: ServiceSpec, node: NodeFacts) -> Infeasibility | None:
    """Compare one allocation's request with the node's total capacity."""
    reservation = spec.resources.reservation
    cpu, memory = reservation.cpu_milli, reservation.memory_bytes
    if cpu > node.cpu_milli:
        return Infeasibility(
            f"has {format_cpu(node.cpu_milli)} cpu, a replica needs {format_cpu(cpu)}", Outlook.LASTING
        )
    if memory > node.memory_bytes:
        has, wants = format_bytes(node.memory_bytes), format_bytes(memory)
        return Infeasibility(f"has {has} memory, a replica needs {wants}", Outlook.LASTING)
    if reason := cpu_limit_mismatch(spec, node):
        return Infeasibility(reason, Outlook.LASTING)
    gpu = spec.resources.gpu
    if gpu is not None and (fitting := sum(map(gpu.fits, node.gpus))) < gpu.count:
        has = f"{fitting} of {len(node.gpus)} GPUs that match" if node.gpus else "no GPU"
        if partitioned := sum(device.is_partitioned for device in node.gpus):
            has += f" ({partitioned} in MIG mode)"
        return Infeasibility(f"has {has}, a replica needs {gpu}", Outlook.LASTING)
    if not node.gpus and any(one.is_nvidia_gpu for one in options_of(spec).gpus):
        return Infeasibility("has no GPU", Outlook.LASTING)
    return None


def cpu_limit_mismatch(spec: ServiceSpec, node: NodeFacts) -> str:
    """Return why Docker on `node` would reject the CPU limit of `spec`, or an empty string."""
    limit = spec.resources.cpu_milli
    if limit is None or limit <= node.cpu_milli or spec.runtime is not RuntimeKind.DOCKER:
        return ""
    return f"has {format_cpu(node.cpu_milli)} cpu, so Docker rejects a limit of {format_cpu(limit)}"


def _check_free_capacity(spec: ServiceSpec, node: NodeFacts, usage: Usage) -> Infeasibility | None:
    reservation = spec.resources.reservation
    cpu, memory = reservation.cpu_milli, reservation.memory_bytes
    if cpu and usage.cpu_milli + cpu > node.cpu_milli:
        free = max(0, node.cpu_milli - usage.cpu_milli)
        return Infeasibility(
            f"has {format_cpu(free)} of {format_cpu(node.cpu_milli)} cpu left, a replica needs {format_cpu(cpu)}"
        )
    if memory and usage.memory_bytes + memory > node.memory_bytes:
        free = max(0, node.memory_bytes - usage.memory_bytes)
        return Infeasibility(
            f"has {format_bytes(free)} of {format_bytes(node.memory_bytes)} memory left, a replica needs "
            f"{format_bytes(memory)}"
        )
    gpu = spec.resources.gpu
    if gpu is not None and (free := len(free_gpus(gpu, node, usage))) < gpu.count:
        return Infeasibility(f"has {free} of {sum(map(gpu.fits, node.gpus))} matching GPUs left, a replica needs {gpu}")
    return None


def _check_replica_count(usage: Usage) -> Infeasibility | None:
    if usage.replicas < NODE_REPLICAS_MAX:
        return None
    return Infeasibility(f"has reached the limit of {NODE_REPLICAS_MAX} replicas on a node (add a node)")


def _check_ports(spec: ServiceSpec, usage: Usage) -> Infeasibility | None:
    for published in published_ports(spec) if spec.ports else ():
        if published in usage.host_ports:
            port, protocol = published
            return Infeasibility(f"host port {port}/{protocol.value} is taken by {usage.host_ports[published][0]}")
    return None


def _check_node_ports(spec: ServiceSpec, node: NodeFacts) -> Infeasibility | None:
    for port in spec.ports:
        for held in node.held_ports if port.protocol is Protocol.TCP and not spec.is_relayed(port) else ():
            if held.port == port.host_port and _overlaps(held.host, port.host_ip.strip("[]")):
                return Infeasibility(f"host port {held.port}/tcp is taken by Orca's {held.holder}", Outlook.LASTING)
    return None


def _overlaps(host: str, other: str) -> bool:
    is_same_family = (":" in host) == (":" in other)
    return host == other or (is_same_family and not {host, other}.isdisjoint({"0.0.0.0", "::"}))  # noqa: S104


def _check_affinity(spec: ServiceSpec, usage: Usage) -> Infeasibility | None:
    placement = spec.placement
    most = placement.copies_per_node_max
    if most is not None and (present := usage.replicas_by_service.get(spec.id, 0)) >= most:
        return Infeasibility(f"already has {present} of at most {most} replicas")
    for name in placement.beside:
        if service_id(spec.project, name) not in usage.replicas_by_service:
            return Infeasibility(f"has no replica of {name}, which placement.beside requires")
    for name in placement.apart_from:
        if service_id(spec.project, name) in usage.replicas_by_service:
            return Infeasibility(f"has a replica of {name}, which placement.apart_from forbids")
    return None
