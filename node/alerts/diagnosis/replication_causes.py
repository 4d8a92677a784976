"""Decide whether Orca's own replication explains the errors or the latency of a service. No I/O."""

from typing import Final

from node.alerts.diagnosis.observations import Observation
from node.alerts.diagnosis.result import Diagnosis
from node.alerts.possible_causes import observed
from node.core.secrets.redaction import quotable
from orca.model.alerts.views import AlertRule, CauseKind, Evidence, EvidenceKind
from orca.model.failover.reports import HoldDelay

_SYMPTOMS: Final = frozenset({AlertRule.ERROR_SURGE, AlertRule.SLOW_ANSWERS})


def may_wait_for_replication(seen: Observation) -> bool:
    """Return whether the service has an alert that held responses can cause, and a route that holds them."""
    spec = seen.spec
    if seen.rule not in _SYMPTOMS or not spec.fails_over:
        return False
    return any((route.rules or spec.ingress.rules).held_methods for route in spec.routes)


def replication_diagnosis(seen: Observation) -> Diagnosis | None:
    """Return the diagnosis if the project's held responses are delayed or cannot be confirmed.

    It has no log line. The app has already responded when a response is held, so its log cannot show the reason.
    """
    view = seen.failover
    if view is None:
        return None

    if not view.can_confirm:
        text = "Orca holds its responses, and replication cannot confirm their writes"
        advice = "Check the project's owner and standbys"
    elif view.delay is HoldDelay.TIMED_OUT:
        text = "replication stalled, so that Orca replaced its held responses with 504"
        advice = "Check the standbys, their disks and the network"
    elif view.delay is HoldDelay.SLOW:
        text = "replication is slow, and Orca holds its responses until a standby has their writes"
        advice = "Spread out large writes, or give the nodes a faster network or faster disks"
    else:
        return None

    because = "the project's failover status shows it"
    cause = observed(text, because, f"orca status {seen.name}", CauseKind.REPLICATION, advice=advice)
    detail = view.delay_problem or view.problem or view.change or f"the owner {view.owner_name} is not ready"
    evidence = Evidence(kind=EvidenceKind.RUNTIME, text=quotable(f"project {view.project}: {detail}"))
    return Diagnosis(root=seen.view.id, causes=(cause,), evidence=(evidence,))
