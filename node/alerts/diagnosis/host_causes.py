"""Decide whether the fault of a host explains the failure of a service. No I/O."""

from collections.abc import Sequence
from typing import Final

from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.observations import Observation
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.spec.service import RuntimeKind

LEAD_MS: Final = 30_000
"""Services may fail this long before the fault is detected."""
FOLLOW_MS: Final = 120_000
"""The time that the slowest rule needs to fire after its cause."""


def stranding_fault(seen: Observation, faults: Sequence[HostFault]) -> HostFault | None:
    """Return the fault that stopped the service's replicas, or keeps it from running."""
    last = seen.failures[-1] if seen.failures else None
    for fault in faults:
        if not fault.stops_replicas or not _applies(fault, seen):
            continue
        if seen.rule is not None and seen.since_ms < fault.since_ms - LEAD_MS and last is not None:
            continue  # it was failing already
        if last is not None and last.at_ms >= fault.since_ms - LEAD_MS:
            if last.node == fault.host.node and last.at_ms <= (fault.until_ms or last.at_ms):
                return fault
            if seen.view.postgres is None:
                continue  # it runs elsewhere, or again, and fails there
        is_unplaced = seen.rule is AlertRule.SERVICE_BLOCKED and not seen.nodes and _follows(seen, fault)
        if fault.until_ms is None and seen.is_down and (fault.host.node in seen.nodes or is_unplaced):
            return fault
    return None


def exhausted_host(seen: Observation, kind: CauseKind, faults: Sequence[HostFault]) -> HostFault | None:
    """Return the host whose lack of disk space or memory the service reports."""
    if kind is CauseKind.OUT_OF_MEMORY and seen.spec.resources.memory_bytes is not None:
        return None
    nodes = seen.nodes | {one.node for one in seen.failures}
    return next(
        (
            one
            for one in faults
            if one.kind is kind
            and one.host.node in nodes
            and (one.until_ms is None or seen.is_quiet_since(one.until_ms))
        ),
        None,
    )


def disturbing_fault(seen: Observation, used: Sequence[Observation], faults: Sequence[HostFault]) -> HostFault | None:
    """Return the fault that cut the connections to a running service, or from it to one of `used`."""
    for fault in faults:
        if seen.rule is None or not _follows(seen, fault):
            continue
        node, peers = fault.host.node, {one.node for one in fault.peers}
        if fault.kind is CauseKind.NETWORK_BLOCKED:
            others = seen.reporters.union(*(one.nodes for one in used))
            crosses = (node in seen.nodes and others & peers) or (node in others and seen.nodes & peers)
            if crosses and (fault.until_ms is None or seen.is_quiet_since(fault.until_ms)):
                return fault
        elif fault.stops_replicas and seen.is_quiet_since(fault.until_ms or fault.since_ms + LEAD_MS):
            hit = (one for one in (seen, *used) if node in one.nodes or _was_moved(one, fault))
            if any(_applies(fault, one) for one in hit):
                return fault
    return None


def _applies(fault: HostFault, seen: Observation) -> bool:
    return fault.kind is not CauseKind.ENGINE_DOWN or seen.spec.runtime is RuntimeKind.DOCKER


def _follows(seen: Observation, fault: HostFault) -> bool:
    return fault.since_ms - LEAD_MS <= seen.since_ms <= (fault.until_ms or fault.since_ms) + FOLLOW_MS


def _was_moved(seen: Observation, fault: HostFault) -> bool:
    """Return whether it got a new replica just after the fault. A deploy explains that, except during a takeover."""
    return (seen.spec.fails_over or seen.view.rollout.started_at_ms < fault.since_ms) and any(
        -LEAD_MS // 10 <= one.created_at_ms - fault.since_ms <= FOLLOW_MS for one in seen.view.allocations
    )
