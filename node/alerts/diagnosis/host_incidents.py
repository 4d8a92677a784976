"""Merge the alerts that a host's fault causes into that host's alert. No I/O."""

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.diagnosis.host_causes import LEAD_MS
from node.alerts.diagnosis.host_faults import HostFault, specific_cause
from node.alerts.diagnosis.incident_grouping import absorbing, in_order
from node.alerts.diagnosis.result import Diagnosis
from node.alerts.possible_causes import observed
from node.alerts.templates import listed
from node.monitoring.alert_rules import SPECS
from node.monitoring.alert_rules.spec import SubjectKind
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind, Evidence, EvidenceKind
from orca.model.events import Severity
from orca.model.ids import ServiceId, display_name

CONSEQUENCE_MS: Final = 900_000
"""A later alert is an incident of its own, so that a host that stays down hides nothing new."""
Stranded = Mapping[ServiceId, tuple[HostFault, Sequence[ServiceId]]]
"""The services that cannot run because of a fault, each with the services that use it."""


def merge_by_host(
    alerts: Sequence[AlertView],
    diagnoses: Mapping[str, Diagnosis],
    faults: Sequence[HostFault],
    stranded: Stranded,
    now_ms: int,
) -> list[AlertView]:
    """Return one alert for each faulty host, and the unrelated alerts. `diagnoses` are keyed by alert ID."""
    kept = {one.id: one for one in alerts}
    current = sorted(
        (one for one in faults if one.alert in kept and one.until_ms is None), key=lambda one: one.since_ms
    )
    for fault in current:
        incident = with_fault(kept[fault.alert], fault, stranded, now_ms)
        for name in [name for name, one in diagnoses.items() if one.fault == fault and name in kept]:
            incident = absorbing(incident, kept.pop(name))
        kept[fault.alert] = incident
    for fault in current:
        for one in [one for one in kept.values() if _follows(one, fault)] if fault.alert in kept else ():
            # A disk that is only nearly full breaks nothing.
            is_harmless = fault.kind is CauseKind.DISK_FULL and kept[fault.alert].severity is not Severity.ERROR
            if not is_harmless:
                kept[fault.alert] = absorbing(kept[fault.alert], kept.pop(one.id))
    for one in [one for one in kept.values() if is_quorum_loss(one)]:
        kept[one.id] = _with_lost_voters(one, faults, kept)
    return in_order(kept.values())


def is_quorum_loss(alert: AlertView) -> bool:
    """Return whether `alert` reports that quorum is lost."""
    return (alert.rule, alert.state, alert.severity) == (AlertRule.QUORUM_AT_RISK, AlertState.FIRING, Severity.ERROR)


def with_fault(alert: AlertView, fault: HostFault, stranded: Stranded, now_ms: int) -> AlertView:
    """Name the host in its alert, and the services that are down because of it."""
    down = {service: users for service, (by, users) in stranded.items() if by == fault}
    evidence = [Evidence(kind=EvidenceKind.RUNTIME, text=one) for one in alert.quotes[:1]]
    for service, users in down.items():
        text = f"{display_name(service)} was on {fault.host.name} and has no replica that is known to be ready"
        text += f"; it is used by {listed([display_name(one) for one in users])}" if users else ""
        evidence.append(Evidence(kind=EvidenceKind.DEPENDENCY, text=text))
    if fault.kind is CauseKind.NETWORK_BLOCKED and not fault.is_undersized:
        text = "new TCP connections between these nodes take the slower relay; UDP and older connections fail"
        evidence.append(Evidence(kind=EvidenceKind.DEPENDENCY, text=text))
    cause = specific_cause(fault, now_ms)
    return replace(
        alert,
        root_node=fault.host.name,
        affected=tuple(down),
        evidence=tuple(evidence),
        causes=alert.causes if cause is None else (cause,),
    )


def _follows(alert: AlertView, fault: HostFault) -> bool:
    spec = SPECS[alert.rule]
    if alert.id == fault.alert or alert.state is not AlertState.FIRING or is_quorum_loss(alert):
        return False
    is_local = spec.subject in {SubjectKind.NODE, SubjectKind.MEMBER} and alert.rule is not AlertRule.GOSSIP_SLOW
    is_timely = -LEAD_MS <= alert.since_ms - fault.since_ms <= CONSEQUENCE_MS
    return fault.kind in spec.follows and is_timely and (not is_local or alert.nodes == (fault.host.node,))


def _with_lost_voters(alert: AlertView, faults: Sequence[HostFault], kept: dict[str, AlertView]) -> AlertView:
    """Move the alerts of the voters that are down from `kept` into the alert about the lost quorum."""
    lost = [one for one in faults if one.kind is CauseKind.NODE_DOWN and one.until_ms is None and one.host.is_voter]
    if len(lost) < 2:  # one is never a majority: the others are back, or fail for another reason
        return alert
    for one in lost:
        if one.alert in kept:
            alert = absorbing(alert, kept.pop(one.alert))
    names = listed(sorted(one.host.name for one in lost), at_most=len(lost))
    cause = observed(f"the voters {names} are unreachable", "gossip reports it", "orca quorum", CauseKind.NODE_DOWN)
    return replace(alert, root_node=lost[0].host.name, causes=(cause,))
