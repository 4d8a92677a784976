"""Read one alert or one service in detail, waiting for the model's summary if the caller asks for that."""

from dataclasses import dataclass
from typing import Final

import msgspec
import trio

from node.alerts.diagnosis.driver import Situation
from node.alerts.on_demand_evaluation import AlertQueries, find_alert
from node.alerts.report.reader import ReportReader
from node.alerts.rule_engine import service_of
from node.alerts.summaries.explanation import Explanation
from node.alerts.summaries.summarizer import note_of
from node.api.caller import Caller
from node.api.query_param_types import AlertCausesQuery
from orca.errors import ForbiddenError
from orca.model.alerts.incident_report import IncidentReport
from orca.model.alerts.views import AlertCausesReply, AlertProse, AlertState, CauseRanking, DiagnosisReply, RankedBy
from orca.model.ids import ServiceId, split_service_id

MODEL_WAIT_S: Final = 25.0
"""Afterwards the response says that the summary is pending, and the model goes on."""
PROSE_WAIT_S: Final = 300.0


@dataclass(frozen=True)
class AlertDetails:
    """Reads for the API."""

    queries: AlertQueries
    reports: ReportReader

    async def causes(self, caller: Caller, query: AlertCausesQuery) -> AlertCausesReply:
        """Return the alert with its log output. Raises NotFoundError and ForbiddenError."""
        reply = await self._read(caller, query.alert)
        ranking = CauseRanking(by=RankedBy.RULES if reply.alert.observed_cause else RankedBy.WORDS)
        alert = msgspec.structs.replace(reply.alert, ranking=ranking)
        summarizer = self.queries.summarizer
        if alert.state is AlertState.FIRING:
            (alert,) = await self.queries.with_summaries(caller, [alert])

        with trio.move_on_after(PROSE_WAIT_S if query.prose else MODEL_WAIT_S):
            if (query.prose or query.model) and alert.summary is not None and alert.summary.is_pending:
                await summarizer.wait_for(note_of(alert))
            if query.prose and summarizer.writer is not None and summarizer.writer.is_external:
                alert = msgspec.structs.replace(alert, explanation=await self._explain(caller, reply))
        return msgspec.structs.replace(reply, alert=summarizer.with_summary(alert))

    async def _explain(self, caller: Caller, reply: AlertCausesReply) -> AlertProse | None:
        report = await self.reports.read(caller, reply)
        if not report.is_fully_redacted:
            note = "this node cannot remove the project's secrets, so it sent nothing to the endpoint"
            return AlertProse(model=self.queries.summarizer.model, note=note)
        return await self.queries.summarizer.wait_for(Explanation.of(report))

    async def summary(self, caller: Caller, name: str) -> AlertProse | None:
        """Wait for the model's summary of an alert. Raises NotFoundError and ForbiddenError."""
        alert = (await self._read(caller, name)).alert
        return await self.queries.summarizer.wait_for(note_of(alert))

    async def report(self, caller: Caller, name: str) -> IncidentReport:
        """Return the alert's incident report. Raises NotFoundError and ForbiddenError."""
        return await self.reports.read(caller, await self._read(caller, name))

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
