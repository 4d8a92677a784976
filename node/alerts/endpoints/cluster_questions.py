"""`GET /v1/ask`: answer a question from the data that the caller may read."""

from dataclasses import dataclass
from typing import Any, Final

import msgspec
import trio

from node.alerts.ask.answer_builder import answer, unanswered
from node.alerts.ask.fact_types import NEEDS, Facts, SeriesNeed
from node.alerts.ask.question_parser import KnownNames, Question, parse_question
from node.alerts.ask.service_answers import USED_S
from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.service_interfaces import ServiceReads
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AskQuery, SeriesOf, SeriesQuery
from node.api.routing import Call, NoBody, route
from node.cluster.membership import Membership
from node.cluster.node_admin_and_placement import NodeAdmin
from node.cluster.replication.quorum_api_operations import Quorum
from node.monitoring.timeseries.queries import SeriesQueries
from node.workloads.stale_status import seen_by
from orca.errors import (
    NotFoundError,
)
from orca.model.ask_view import AnswerReply
from orca.model.core_api_view import NodeSilence
from orca.model.ids import ServiceId
from orca.model.placement_and_drain_view import WhyReply
from orca.model.spec import ServiceSpec
from orca.model.timeseries import SeriesView

POINTS: Final = 60
_OF: Final = {
    SeriesNeed.TRAFFIC: (SeriesOf.SERVICES, ("latency_p95_s", "error_share")),
    SeriesNeed.USE: (SeriesOf.COPIES, ("memory_bytes", "cpu_milli")),
    SeriesNeed.COMPUTERS: (
        SeriesOf.NODES,
        ("node_cpu_share", "node_memory_share", "disk_free_share", "certificate_left_share", "gpu_busy_share"),
    ),
}


@dataclass(frozen=True)
class AskEndpoints:
    """The route behind `orca ask`."""

    queries: AlertQueries
    services: ServiceReads
    series: SeriesQueries
    admin: NodeAdmin
    quorum: Quorum
    membership: Membership

    @route(
        "GET",
        "/v1/ask",
        Permission(VIEWER, Scope.LIST),
        summary="Answer a plain-English question, citing evidence",
        tag="alerts",
        reply=AnswerReply,
        query=AskQuery,
    )
    async def answer_question(self, call: Call[AskQuery, NoBody]) -> AnswerReply:
        text, members = call.query.question, self.membership.members()
        status = seen_by(call.caller, members, await self.services.status())
        known = KnownNames(services=status.services, nodes={one.name: one.id for one in members})
        observation = status.observation

        def read() -> tuple[Question, AnswerReply | None]:
            question = parse_question(text, known)
            return question, unanswered(text, question, known, observation)

        # In a thread: suggestions compare a word with the names of thousands of services.
        question, without = await trio.to_thread.run_sync(read)
        if without is not None:
            return without
        page = await self.queries.history(call.caller)
        alerts = await self.queries.evaluate(call.caller, page)
        series, silent = await self._series(call, question)
        whys, specs = self._service_details(question)
        facts = Facts(
            now_ms=observation.at_ms,
            services=status.services,
            nodes=status.nodes,
            members=members,
            alerts=alerts.alerts,
            events=page.events,
            series=series,
            whys=whys,
            specs=specs,
            quorum=self.quorum.describe(observation),
        )
        missing = {one.node: one for one in (*page.silent, *silent)}
        found = await trio.to_thread.run_sync(answer, text, question, facts, observation)
        return msgspec.structs.replace(found, silent=tuple(missing.values()))

    async def _series(
        self, call: Call[Any, Any], question: Question
    ) -> tuple[tuple[SeriesView, ...], tuple[NodeSilence, ...]]:
        assert question.topic is not None, "only questions with a topic need facts"
        service = question.services[0] if len(question.services) == 1 else None
        found: list[SeriesView] = []
        silent: tuple[NodeSilence, ...] = ()
        for need in sorted(NEEDS.get(question.topic, ()), key=lambda one: one.name):
            of, figures = _OF[need]
            if of is SeriesOf.NODES and call.caller.projects:
                continue  # node metrics span all projects
            query = SeriesQuery(
                since_s=question.span(USED_S),
                points=POINTS,
                of=of,
                figure=figures,
                service=None if of is SeriesOf.NODES else service,
            )
            reply = await self.series.read(call.caller, query)
            found += reply.series
            silent = reply.silent
        return tuple(found), silent

    def _service_details(self, question: Question) -> tuple[dict[ServiceId, WhyReply], dict[ServiceId, ServiceSpec]]:
        """Return the placement explanations and specs of the named services."""
        whys, specs = {}, {}
        for service in question.services:
            try:
                whys[service] = self.admin.explain_placement(service)
                specs[service] = self.services.service(service).spec
            except NotFoundError:
                continue  # removed since it was looked up
        return whys, specs
