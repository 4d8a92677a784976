"""Read one alert or one service in detail, waiting for the model's summary if the caller asks for that."""

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

import msgspec
import trio

from node.alerts.diagnosis.collector import INTERNAL_VIEWER
from node.alerts.diagnosis.driver import Situation
from node.alerts.on_demand_evaluation import AlertQueries, find_alert
from node.alerts.report.reader import ReportReader
from node.alerts.rule_engine import service_of
from node.api.caller import Caller
from node.api.query_param_types import AlertCausesQuery
from orca.errors import ForbiddenError
from orca.model.alert import AlertCausesReply, AlertState, AlertView, DiagnosisReply
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.incident_report import IncidentReport

MODEL_WAIT_S: Final = 25.0
"""Afterwards the response says that the summary is pending, and the model goes on."""
PROSE_WAIT_S: Final = 300.0


@dataclass(frozen=True)
class AlertDetails:
    """Reads for the API and for follow-up notifications."""

    queries: AlertQueries
    reports: ReportReader

    async def causes(self, caller: Caller, query: AlertCausesQuery) -> AlertCausesReply:
        """Return the alert with its log output. Raises NotFoundError and ForbiddenError."""
        wait_s = PROSE_WAIT_S if query.prose else MODEL_WAIT_S if query.model else 0.0
        deadline = trio.current_time() + wait_s
        while True:
            # The finding may change while the model writes, and then needs another summary.
            reply = await self._read(caller, query.alert)
            alert = reply.alert
            if alert.state is AlertState.FIRING or query.prose:
                (alert,) = await self.queries.with_summaries(caller, [alert])
            if alert.summary is None or not alert.summary.is_pending or trio.current_time() >= deadline:
                return msgspec.structs.replace(reply, alert=alert)
            with trio.move_on_at(deadline):
                await self.queries.summarizer.wait_for(alert)

    async def report(self, caller: Caller, name: str) -> IncidentReport:
        """Return the alert's incident report. Raises NotFoundError and ForbiddenError."""
        return await self.reports.read(caller, await self._read(caller, name))

    async def incident(self, name: str, projects: Collection[ProjectName]) -> tuple[AlertView, IncidentReport]:
        """Implements `summarizer.ReadIncident`."""
        viewer = msgspec.structs.replace(INTERNAL_VIEWER, projects=tuple(projects))
        reply = await self._read(viewer, name)
        return reply.alert, await self.reports.read(viewer, reply)

    async def _read(self, caller: Caller, name: str) -> AlertCausesReply:
        service = service_of(name)
        if service is not None:
            caller.check_project(split_service_id(service)[0])
        elif caller.projects:
            raise ForbiddenError(f"{caller.actor} is limited to projects, and alert {name[:80]!r} belongs to none")
        page = await self.queries.history(caller, service)
        found = await self.queries.evaluate(caller, page, has_output=True)
        (alert,) = await self.queries.with_kept_diagnoses(caller, [find_alert(found.alerts, name)])
        if alert.summary is None:
            situation = Situation(found.alerts, page.events, page.observation.at_ms, caller.visible_projects)
            alert = await self.queries.diagnoser.diagnose_resolved(alert, situation)
        return AlertCausesReply(observation=found.observation, alert=alert, silent=found.silent)

    async def of_service(self, caller: Caller, service: ServiceId) -> DiagnosisReply:
        """Return the diagnosis of the service's alert, or a provisional one. Raises NotFoundError."""
        self.queries.services.service(service)
        page = await self.queries.history(caller, service)
        found = await self.queries.evaluate(caller, page)
        for one in found.alerts:
            if one.state is AlertState.FIRING and (one.root_service or one.root_node) and service in one.services:
                return DiagnosisReply(
                    observation=found.observation,
                    summary=one.summary,
                    causes=one.causes,
                    evidence=one.evidence,
                    root_service=one.root_service,
                    alert=one.id,
                )
        situation = Situation(found.alerts, page.events, found.observation.at_ms, caller.visible_projects)
        return await self.queries.diagnoser.diagnose_service(service, situation, found.observation)
