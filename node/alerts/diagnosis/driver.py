"""Diagnose alerts: gather observations, find root causes, merge alerts and attach summaries."""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec
import trio

from node.alerts.diagnosis.collector import Collector
from node.alerts.diagnosis.incident_grouping import (
    current_alerts,
    is_diagnosable,
    merge_by_root,
    merge_by_service,
    with_diagnosis,
)
from node.alerts.diagnosis.model_classification import chosen_kind, classification_request
from node.alerts.diagnosis.observations import Observation
from node.alerts.diagnosis.root_cause import Diagnosis, Project, diagnose
from node.alerts.diagnosis.summary_parts import alert_brief, service_brief
from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.service_interfaces import ServiceReads
from node.alerts.summaries.brief import Brief
from node.alerts.summaries.model_summary import checked_summary, summary_request
from orca.model.alert import (
    AlertState,
    AlertSummary,
    AlertView,
    CauseRanking,
    DiagnosisReply,
    SummaryAuthor,
)
from orca.model.core_api_view import Observation as ObservedAt
from orca.model.event import EventKind, NodeEvent
from orca.model.ids import ProjectName, ServiceId, split_service_id

_VARYING: Final = re.compile(r"\S*\d\S*")
"""IDs, times and addresses, which differ between repetitions of one log message."""


class _Finding(msgspec.Struct, frozen=True, kw_only=True):
    """A diagnosis, with the observation that it started from. `is_pending`: the model is classifying its log line."""

    seen: Observation
    diagnosis: Diagnosis
    is_pending: bool = False


class Diagnoser:
    """Never waits for the model: a summary is pending until a later call finds the model's result."""

    def __init__(self, services: ServiceReads, collector: Collector, completions: BackgroundCompletions) -> None:
        self._services = services
        self._collector = collector
        self.completions = completions

    async def diagnose(
        self, alerts: Sequence[AlertView], events: Sequence[NodeEvent], now_ms: int, *, has_output: bool = False
    ) -> tuple[AlertView, ...]:
        """Return one diagnosed alert for each incident among the firing `alerts`, and the resolved ones as they are."""
        merged = merge_by_service(alerts)
        current = current_alerts(merged)
        findings = await self._findings(tuple(current), current, events, now_ms)
        grouped = merge_by_root(merged, {service: one.diagnosis for service, one in findings.items()})
        by_alert = {current[service].id: one for service, one in findings.items()}
        return tuple(
            self._completed(one, by_alert.get(one.id), has_output=has_output) if one.state is AlertState.FIRING else one
            for one in grouped
        )

    async def diagnose_resolved(self, alert: AlertView, events: Sequence[NodeEvent], now_ms: int) -> AlertView:
        """Diagnose a resolved alert from what is left: its events and the logs of replaced replicas."""
        finding = None
        if alert.service is not None and is_diagnosable(alert):
            finding = (await self._findings((alert.service,), {alert.service: alert}, events, now_ms)).get(
                alert.service
            )
        diagnosed = alert if finding is None else with_diagnosis(alert, finding.diagnosis)
        return self._completed(diagnosed, finding, has_output=True)

    async def diagnose_service(
        self, service: ServiceId, alerts: Sequence[AlertView], events: Sequence[NodeEvent], at: ObservedAt
    ) -> DiagnosisReply:
        """Diagnose a service that has no alert yet, such as one whose deploy has just failed."""
        finding = (await self._findings((service,), current_alerts(alerts), events, at.at_ms)).get(service)
        if finding is None or not finding.diagnosis.causes or not (finding.seen.failures or finding.seen.is_down):
            return DiagnosisReply(observation=at)
        found = finding.diagnosis
        summary = AlertSummary(text=service_brief(service, None, found, ()).template, by=SummaryAuthor.TEMPLATE)
        return DiagnosisReply(
            observation=at, summary=summary, causes=found.causes, evidence=found.evidence, root_service=found.root
        )

    async def _findings(
        self,
        services: Sequence[ServiceId],
        alerts: Mapping[ServiceId, AlertView],
        events: Sequence[NodeEvent],
        now_ms: int,
    ) -> dict[ServiceId, _Finding]:
        if not services:
            return {}
        by_service: dict[ServiceId, list[NodeEvent]] = {}
        for event in events:
            if event.service is not None:
                by_service.setdefault(event.service, []).append(event)
        observed = await self._collector.observe(services, alerts, by_service, now_ms)
        removed = frozenset(one for one, of in by_service.items() if _was_removed(of))
        projects: dict[ProjectName, Project] = {}
        found = {}
        for service in (one for one in services if one in observed):
            name = split_service_id(service)[0]
            if name not in projects:
                names = tuple(one.name for one in self._services.project_specs(name))
                projects[name] = Project(observed=observed, names=names, removed=removed)
            found[service] = self._finding(service, projects[name])
            await trio.lowlevel.checkpoint()
        return found

    def _finding(self, service: ServiceId, project: Project) -> _Finding:
        seen, diagnosis = project.observed[service], diagnose(service, project)
        if not diagnosis.needs_model:
            return _Finding(seen=seen, diagnosis=diagnosis)
        guess = self.completions.result(_VARYING.sub("", diagnosis.line), classification_request(diagnosis.line))
        if (kind := chosen_kind(guess.text)) is not None:
            diagnosis = diagnose(service, msgspec.structs.replace(project, guesses={diagnosis.line: kind}))
        return _Finding(seen=seen, diagnosis=diagnosis, is_pending=guess.is_pending)

    def _completed(self, alert: AlertView, finding: _Finding | None, *, has_output: bool) -> AlertView:
        brief = alert_brief(alert, None if finding is None else finding.diagnosis)
        if finding is not None and finding.is_pending:
            summary = AlertSummary(text=brief.template, by=SummaryAuthor.TEMPLATE, is_pending=True)
        else:
            summary = self._summary(brief)
        if finding is None or not has_output:
            return msgspec.structs.replace(alert, summary=summary)
        output, ranking = tuple(one.text for one in finding.seen.lines), CauseRanking(by=finding.diagnosis.by)
        return msgspec.structs.replace(alert, summary=summary, output=output, ranking=ranking)

    def _summary(self, brief: Brief) -> AlertSummary:
        key = (brief.cause, brief.advice, _VARYING.sub("", brief.log))
        result = self.completions.result(key, summary_request(brief))
        if text := checked_summary(brief, result.text):
            return AlertSummary(text=text, by=SummaryAuthor.MODEL, model=result.model)
        note = "" if result.is_pending else result.problem or "the model's text did not match the evidence"
        return AlertSummary(text=brief.template, by=SummaryAuthor.TEMPLATE, note=note, is_pending=result.is_pending)


def _was_removed(events: Sequence[NodeEvent]) -> bool:
    changes = [one.kind for one in events if one.kind in {EventKind.SERVICE_REMOVED, EventKind.SERVICE_DEPLOYED}]
    return changes[-1:] == [EventKind.SERVICE_REMOVED]
