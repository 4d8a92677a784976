"""Estimate how long recovery takes, from the cluster's settings and the last start of each service. No I/O."""

from collections.abc import Iterator
from typing import Final

from consensus.state.handlers.leases import DRIFT
from gossip.swim.suspicion import suspicion_min_s
from node.services.node_loss.scenario import ClusterFacts, Scenario
from orca.model.spec.service import ServiceSpec, plain_probes

PROBES_TO_SUSPECT: Final = 3
"""Probe intervals until a member has chosen the dead node, has given up on it, and others have confirmed that."""
CREATE_S: Final = 1.0
"""To commit a plan, create a replica and announce it."""


def detection_s(scenario: Scenario) -> float:
    """Return the time until a leader knows that the node is dead. An election runs meanwhile."""
    swim, members = scenario.facts.swim, len(scenario.remaining) + len(scenario.lost)
    suspicion_s = suspicion_min_s(swim.suspicion_multiplier, members, swim.probe_interval_s)
    return max(PROBES_TO_SUSPECT * swim.probe_interval_s + suspicion_s, _election_s(scenario))


def lease_expiry_s(scenario: Scenario, lease_s: float) -> float:
    """Return the time until a lease of the node is free. Its clock stands still during an election."""
    return lease_s * (1 + DRIFT) + _election_s(scenario)


def replacement_s(scenario: Scenario, spec: ServiceSpec) -> float:
    """Return the time until the replacement of a lost replica is ready, without any image download."""
    wait_s = detection_s(scenario) + (spec.disconnect.replace_after_s or 0)
    if spec.singleton is not None:
        wait_s = max(wait_s, lease_expiry_s(scenario, spec.singleton.lease_s))
    return wait_s + start_s(scenario, spec)


def start_s(scenario: Scenario, spec: ServiceSpec) -> float:
    """Return the time from the decision to place a replica until it is ready."""
    return CREATE_S + min(_measured_starts_s(scenario.facts, spec), default=_first_check_s(spec))


def _election_s(scenario: Scenario) -> float:
    return 2 * scenario.facts.raft.election_timeout_s if scenario.facts.leader in scenario.lost else 0.0


def _measured_starts_s(facts: ClusterFacts, spec: ServiceSpec) -> Iterator[float]:
    """A replica also becomes ready after a restart of its daemon or a failed check, which is not a start."""
    for one in facts.state.allocations_of(spec.id):
        status = facts.observed.statuses.get(one.id)
        if status is not None and status.started_at_ms is not None and status.ready_since_ms is not None:
            took_s = (status.ready_since_ms - status.started_at_ms) / 1000
            is_adopted = status.started_at_ms < facts.observed.stable_since.get(one.node, 0)
            if not is_adopted and 0 <= took_s <= spec.deploy.deadline_s:
                yield took_s


def _first_check_s(spec: ServiceSpec) -> float:
    plain = plain_probes(spec.healthcheck)
    probe = spec.startup or spec.readiness or plain.get("startup") or plain.get("readiness")
    return 0.0 if probe is None else probe.initial_delay_s + probe.interval_s * probe.success_threshold
