"""Diagnose alerts: gather observations, find root causes, merge alerts and word the findings."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.queries.updates.status import is_shut
from node.alerts.diagnosis.collector import Collector
from node.alerts.diagnosis.during_updates import is_part_of_update, undo_advice
from node.alerts.diagnosis.headline import alert_headline, service_headline
from node.alerts.diagnosis.history import DiagnosisHistory
from node.alerts.diagnosis.host_faults import HostFault, host_faults
from node.alerts.diagnosis.host_incidents import merge_by_host, with_fault
from node.alerts.diagnosis.impact.assessment import by_impact, harmed_services, with_impact
from node.alerts.diagnosis.impact.measurement import Traffic
from node.alerts.diagnosis.impact.traffic_reader import TrafficReader
from node.alerts.diagnosis.incident_grouping import (
    current_alerts,
    is_diagnosable,
    merge_by_root,
    merge_by_service,
    with_diagnosis,
)
from node.alerts.diagnosis.observations import TRAFFIC_RULES, Observation
from node.alerts.diagnosis.result import Diagnosis, Project
from node.alerts.diagnosis.root_cause import diagnose
from node.alerts.diagnosis.timeline import timeline_of
from node.alerts.log_message import message_of
from node.alerts.service_interfaces import ServiceReads
from orca.model.alerts.views import (
    AlertState,
    AlertSummary,
    AlertView,
    DiagnosisReply,
    Evidence,
    EvidenceKind,
    SummaryAuthor,
)
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import ProjectName, ServiceId, display_name, split_service_id
from orca.model.observation import Observation as ObservedAt

RECOVERIES_MAX: Final = 3
"""The number of services whose recovery one summary spells out."""


@dataclass(frozen=True)
class Situation:
    """The input of a diagnosis. With `projects`, it examines and names no service of any other project."""

    alerts: Sequence[AlertView]
    events: Sequence[NodeEvent]
    now_ms: int
    projects: Collection[ProjectName] = ()


@dataclass(frozen=True)
class _Findings:
    alerts: Mapping[str, AlertView]
    events: Mapping[ServiceId, Sequence[NodeEvent]]
    faults: tuple[HostFault, ...]
    observed: Mapping[ServiceId, Observation]
    diagnoses: Mapping[ServiceId, Diagnosis]


class Diagnoser:
    """Decides by rules alone. No model has a say in a diagnosis."""

    def __init__(
        self,
        services: ServiceReads,
        collector: Collector,
        history: DiagnosisHistory,
        traffic: TrafficReader | None = None,
    ) -> None:
        self._traffic = traffic
        self._services = services
        self._collector = collector
        self.history = history

    async def diagnose(self, situation: Situation, *, has_output: bool = False) -> tuple[AlertView, ...]:
        """Return one diagnosed alert for each firing incident, by impact, and then the resolved ones as they are."""
        projects = situation.projects
        visible = [one for one in situation.alerts if not projects or not one.projects.isdisjoint(projects)]
        visible = [alert for alert in visible if not is_part_of_update(self._collector.cluster.state(), alert)]
        if all(one.state is AlertState.RESOLVED for one in visible):
            return tuple(visible)
        merged = merge_by_service(visible)
        current = current_alerts(merged)
        found = await self._findings(tuple(current), current, situation)
        by_alert = {current[service].id: one for service, one in found.diagnoses.items()}
        stranded = {} if projects else await self._collector.stranded(found.faults)
        grouped = merge_by_root(merged, found.diagnoses)
        grouped = merge_by_host(grouped, by_alert, found.faults, stranded, situation.now_ms)

        firing = [alert for alert in grouped if alert.state is AlertState.FIRING]
        traffic = await self._read_traffic(firing, situation.now_ms)
        firing = by_impact(with_impact(alert, traffic, found.observed, stranded, situation.events) for alert in firing)

        firing = [_completed(alert, by_alert.get(alert.id), found) for alert in firing]
        firing = [self._with_recovery(alert, situation.now_ms) for alert in firing]
        if not projects:
            self.history.note(firing)
        if not has_output:
            firing = [replace(one, output=()) for one in firing]
        return (*firing, *(one for one in grouped if one.state is AlertState.RESOLVED))

    async def diagnose_resolved(self, alert: AlertView, situation: Situation) -> AlertView:
        """Diagnose a resolved alert whose diagnosis no node has kept, from its events and logs."""
        own = {alert.service: alert} if alert.service is not None and is_diagnosable(alert) else {}
        found = await self._findings(tuple(own), own, situation)
        diagnosis = next(iter(found.diagnoses.values()), None)
        for fault in (one for one in found.faults if one.alert == alert.id):
            alert = with_fault(alert, fault, {}, situation.now_ms)
        return _completed(alert if diagnosis is None else with_diagnosis(alert, diagnosis), diagnosis, found)

    async def diagnose_service(self, service: ServiceId, situation: Situation, at: ObservedAt) -> DiagnosisReply:
        """Diagnose a service that has no alert yet, such as one whose deploy has just failed."""
        findings = await self._findings((service,), current_alerts(situation.alerts), situation)
        seen, found = findings.observed.get(service), findings.diagnoses.get(service)
        if seen is None or found is None or not found.causes or not (seen.failures or seen.is_down):
            return DiagnosisReply(observation=at)
        if seen.view.rollout.is_way_back and not seen.failures:
            return DiagnosisReply(observation=at)  # it is down only while it goes back with another service
        summary = AlertSummary(text=service_headline(service, found).text, by=SummaryAuthor.TEMPLATE)
        return DiagnosisReply(
            observation=at, summary=summary, causes=found.causes, evidence=found.evidence, root_service=found.root
        )

    def is_being_updated(self, service: ServiceId) -> bool:
        """Return whether an update has shut the project of `service`, so that nothing else may change it."""
        return is_shut(self._collector.cluster.state(), split_service_id(service)[0])

    async def _read_traffic(self, alerts: Sequence[AlertView], now_ms: int) -> Mapping[ServiceId, Traffic]:
        if self._traffic is None:
            return {}
        services = dict.fromkeys(service for alert in alerts for service in harmed_services(alert))
        nodes = [host.node for host in self._collector.cluster.hosts(now_ms) if host.gone_since_ms is None]
        return await self._traffic.read(tuple(services), nodes, now_ms)

    def _with_recovery(self, alert: AlertView, now_ms: int) -> AlertView:
        """Add the commands that end the outage of the alert's services to its summary."""
        advice = list(dict.fromkeys(filter(None, map(self._recovery, alert.services))))
        if undo := undo_advice(self._collector.cluster.state(), alert, now_ms):
            advice.append(undo)
        if not advice or alert.summary is None:
            return alert
        advice.sort(key=lambda text: "orca volume promote" not in text)  # the steps that lose the least come first
        if len(advice) > RECOVERIES_MAX:
            advice[RECOVERIES_MAX:] = ["`orca status` has the commands for the other services."]
        return replace(alert, summary=replace(alert.summary, text=" ".join((alert.summary.text, *advice))))

    def _recovery(self, service: ServiceId) -> str:
        cluster = self._collector.cluster
        if service in cluster.state().postgres and service in cluster.state().services:
            view = self._services.service(service).service.postgres
            if view is not None and not (view.accepts_writes or view.can_fail_over):
                return f"{display_name(service)}: {view.problem}."
        return cluster.recovery(service)

    async def _findings(
        self, services: Sequence[ServiceId], alerts: Mapping[ServiceId, AlertView], situation: Situation
    ) -> _Findings:
        events: dict[ServiceId, list[NodeEvent]] = {}
        events_by_project: dict[ProjectName, list[NodeEvent]] = {}
        for event in situation.events:
            if event.service is not None:
                events.setdefault(event.service, []).append(event)
                events_by_project.setdefault(split_service_id(event.service)[0], []).append(event)
        observed = await self._collector.observe(services, alerts, events, situation.now_ms, situation.projects)
        faults = host_faults(situation.alerts, situation.events, self._collector.cluster.hosts(situation.now_ms))
        traffic = await self._read_traffic(tuple(alerts.values()), situation.now_ms)
        request_times = {service: seen.times for service, seen in traffic.items() if not seen.uncounted_nodes}
        removed = frozenset(one for one, of in events.items() if _was_removed(of))
        projects: dict[ProjectName, Project] = {}
        diagnoses = {}
        for service in (one for one in services if one in observed):
            name = split_service_id(service)[0]
            if name not in projects:
                specs = tuple(self._services.project_specs(name))
                names = tuple(one.name for one in specs)
                since_ms = min(seen.since_ms for seen in observed.values() if seen.view.project == name)
                changed = tuple(self._collector.changed_services(specs, since_ms))
                projects[name] = Project(
                    observed=observed,
                    names=names,
                    specs=specs,
                    removed=removed,
                    faults=faults,
                    changed=changed,
                    request_times=request_times,
                    events=events_by_project.get(name, ()),
                )
            diagnoses[service] = diagnose(service, projects[name])
            await trio.lowlevel.checkpoint()
        return _Findings({one.id: one for one in situation.alerts}, events, faults, observed, diagnoses)


def _completed(alert: AlertView, diagnosis: Diagnosis | None, found: _Findings) -> AlertView:
    """Add the headline, the timeline and the log output."""
    blamed = None if diagnosis is None else diagnosis.fault
    faults = [one for one in found.faults if one is blamed or one.alert in (alert.id, *alert.stands_for)]
    seen = None if alert.service is None or diagnosis is None else found.observed[alert.service]
    headline = alert_headline(alert, diagnosis)
    error = "" if diagnosis is None else message_of(diagnosis.line or diagnosis.start_error)
    return replace(
        alert,
        next_step=headline.next_step,
        failure=error or next(iter(alert.quotes), ""),
        evidence=_with_measurements(alert),
        summary=AlertSummary(text=headline.text, by=SummaryAuthor.TEMPLATE),
        timeline=timeline_of(alert, found.alerts, faults, found.observed, found.events),
        output=() if seen is None else tuple(one.text for one in seen.lines),
    )


def _with_measurements(alert: AlertView) -> tuple[Evidence, ...]:
    """Readers see the evidence instead of the quotes, so it must not hide the figure that raised the alert."""
    if not alert.evidence or alert.rule not in TRAFFIC_RULES:
        return alert.evidence
    measured = (Evidence(kind=EvidenceKind.RUNTIME, text=quote) for quote in alert.quotes)
    return tuple(dict.fromkeys((*alert.evidence, *measured)))


def _was_removed(events: Sequence[NodeEvent]) -> bool:
    changes = [one.kind for one in events if one.kind in {EventKind.SERVICE_REMOVED, EventKind.SERVICE_DEPLOYED}]
    return changes[-1:] == [EventKind.SERVICE_REMOVED]
