"""`GET /v1/ask` and `GET /v1/alerts/summary`: answer a question from the data that the caller may read."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

import msgspec
import trio

from node.alerts.alert_details import PROSE_WAIT_S
from node.alerts.ask.answer_builder import answer, reply_with
from node.alerts.ask.cited_statements import state_statement
from node.alerts.ask.digest import digest, digest_statements
from node.alerts.ask.fact_types import NEEDS, Facts, SeriesNeed
from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.incident_answers import asked_alerts, in_view_of
from node.alerts.ask.model_topic import chosen_topic, needs_model, topic_request, with_topic
from node.alerts.ask.periods import Period, asked_period, period_between
from node.alerts.ask.question_parser import Question
from node.alerts.ask.service_answers import USED_S
from node.alerts.ask.sources import Source, parameters_of, sources_of
from node.alerts.ask.subjects import KnownNames
from node.alerts.ask.topics import HISTORY, Topic
from node.alerts.diagnosis.collector import READ_S
from node.alerts.diagnosis.log_analysis import ERROR_WEIGHT, LINES_MAX, informative_lines
from node.alerts.local_model.driver import LocalModel
from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.service_interfaces import ServiceReads
from node.alerts.summaries.status_note import StatusNote
from node.api.caller import Caller
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import AlertDigestQuery, AskQuery, LogsQuery, SeriesOf, SeriesQuery
from node.api.route_reader import RouteReader
from node.api.routing import Call, NoBody, route
from node.cluster.membership import Membership
from node.cluster.node_admin_and_placement import NodeAdmin
from node.cluster.replication.quorum_api_operations import Quorum
from node.core.secrets.redaction import READ_CHARACTERS_MAX, quotable
from node.monitoring.timeseries.queries import SeriesQueries
from node.workloads.cluster_logs_exec import ClusterReplicas
from node.workloads.stale_status import seen_by
from orca.errors import ForbiddenError, InvalidRequestError, NotAvailableError, NotFoundError, OrcaError
from orca.model.alerts.ask import AlertDigest, AnswerReply
from orca.model.deploys.requests import RevisionView
from orca.model.events import EventKind
from orca.model.ids import ServiceId
from orca.model.monitoring.timeseries import SeriesView
from orca.model.monitoring.views import EventsReply
from orca.model.nodes.placement import WhyReply
from orca.model.observation import NodeSilence
from orca.model.services.run_names import owner_of
from orca.model.services.views import ServiceView

POINTS: Final = 60
MODEL_TIMEOUT_S: Final = 150.0
"""On two busy cores, the model may first have to load, finish a summary and read the examples."""
SOURCE_TIMEOUT_S: Final = 15.0
HISTORIES_MAX: Final = 30
LOG_TAIL: Final = 100
LOG_LINES_SHOWN: Final = 4
_OF: Final = {
    SeriesNeed.TRAFFIC: (SeriesOf.SERVICES, ("latency_p95_s", "error_share", "answers_per_s")),
    SeriesNeed.USE: (SeriesOf.REPLICAS, ("memory_bytes", "cpu_milli")),
    SeriesNeed.COMPUTERS: (
        SeriesOf.NODES,
        ("node_cpu_share", "node_memory_share", "certificate_left_share", "gpu_busy_share"),
    ),
}


@dataclass(frozen=True)
class AskEndpoints:
    """The routes behind `orca ask` and `orca alerts summary`."""

    queries: AlertQueries
    services: ServiceReads
    series: SeriesQueries
    admin: NodeAdmin
    quorum: Quorum
    membership: Membership
    replicas: ClusterReplicas
    model: LocalModel
    routes: RouteReader

    @route(
        "GET",
        "/v1/ask",
        Permission(VIEWER, Scope.LIST),
        summary="Answer a plain-English question, citing evidence",
        tag="alerts",
    )
    async def answer_question(self, call: Call[AskQuery, NoBody]) -> AnswerReply:
        text, members = call.query.question, self.membership.members()
        status = seen_by(call.caller, members, await self.services.status())
        specs = {one.id: spec for one in status.services if (spec := self.services.spec_at(one.id, one.revision))}
        page, secrets = await self.queries.history(call.caller), (await self.routes.get(call, "/v1/secrets")).secrets
        removed = (one.service for one in page.events if one.service and one.kind is EventKind.SERVICE_REMOVED)
        known = KnownNames(
            services=status.services,
            nodes={one.name: one.id for one in members},
            specs=specs,
            secrets=tuple(one.id for one in secrets),
            removed=tuple(dict.fromkeys(removed)),
        )
        observation = status.observation
        # In a thread: suggestions compare a word with the names of thousands of services.
        question = await trio.to_thread.run_sync(parse_conversation, call.query.earlier, text, known)
        failure = ""
        if needs_model(text, question):
            topic, failure = await self._topic_by_model(text)
            question = with_topic(question, topic)
        model = self.model.name if question.is_guessed else ""
        if question.is_summary:
            return msgspec.structs.replace(await self._answer_with_summary(call, question, page), model=model)

        alerts = await self.queries.evaluate(call.caller, page)
        question = in_view_of(alerts.alerts, question)
        series, silent = await self._series(call, question)
        whys, revisions = self._service_details(question, status.services)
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
            revisions=revisions,
            logs=await self._logs(call.caller, question, observation.at_ms) if Topic.LOGS in question.topics else {},
            secrets=secrets,
            events_from_ms=page.events[0].at_ms if page.earlier and page.events else 0,
            quorum=self.quorum.describe(observation),
            **await self._read_sources(call, question),
        )
        if Topic.FIX in question.topics and (urgent := asked_alerts(question, facts)):
            with suppress(NotFoundError):  # it has just resolved
                proposed = await self.queries.remedies(call.caller, urgent[0].id)
                facts = msgspec.structs.replace(facts, remedies=proposed.remedies)

        missing = {one.node: one for one in (*page.silent, *silent)}
        found = await trio.to_thread.run_sync(answer, text, question, facts, observation)
        statements = found.statements
        if failure:
            statements += (state_statement(facts, failure, "language model", "orca model"),)
        return msgspec.structs.replace(found, statements=statements, silent=tuple(missing.values()), model=model)

    @route(
        "GET",
        "/v1/alerts/summary",
        Permission(VIEWER, Scope.LIST),
        summary="Summarize the firing alerts or a period: what is broken, what changed and what to do first",
        tag="alerts",
        errors=(InvalidRequestError,),
    )
    async def summarize_alerts(self, call: Call[AlertDigestQuery, NoBody]) -> AlertDigest:
        query = call.query
        page = await self.queries.history(call.caller)
        period = None
        if query.since_ms is not None or query.until_ms is not None:
            period = period_between(query.since_ms, query.until_ms, page.observation.at_ms, query.utc_offset_s)
        return await self._summarize(call, period, page, wait_s=PROSE_WAIT_S if query.prose else 0)

    async def _answer_with_summary(
        self, call: Call[AskQuery, NoBody], question: Question, page: EventsReply
    ) -> AnswerReply:
        period = None
        if question.span_s is not None:
            period = asked_period(question.time_range, question.span_s, page.observation.at_ms, call.query.utc_offset_s)
        summary = await self._summarize(call, period, page)
        facts = Facts(now_ms=page.observation.at_ms)
        reply = reply_with(digest_statements(summary), call.query.question, question, facts, page.observation)
        return msgspec.structs.replace(reply, digest=summary, silent=page.silent)

    async def _summarize(
        self, call: Call[Any, Any], period: Period | None, page: EventsReply, wait_s: float = 0
    ) -> AlertDigest:
        if period is not None:
            page = await self.queries.extend_history(call.caller, page, period.since_ms)
        evaluated = await self.queries.evaluate(call.caller, page)
        alerts = evaluated.alerts
        if period is not None:
            alerts = await self.queries.with_kept_diagnoses(call.caller, alerts)

        members = self.membership.members()
        status = seen_by(call.caller, members, await self.services.status())
        what_changed = Question(topic=Topic.CHANGES)
        _, revisions = self._service_details(what_changed, status.services)
        facts = Facts(
            now_ms=page.observation.at_ms,
            services=status.services,
            members=members,
            alerts=alerts,
            events=page.events,
            events_from_ms=evaluated.looked_from_ms or 0,
            revisions=revisions,
            secrets=(await self.routes.get(call, "/v1/secrets")).secrets,
            **await self._read_sources(call, what_changed),
        )
        found = await trio.to_thread.run_sync(digest, facts, period, page.observation, page.silent)

        assert found.overview is not None, "every digest has one"
        summarizer = self.queries.summarizer
        if summarizer.worded(found.overview).is_pending:
            with trio.move_on_after(wait_s):
                await summarizer.wait_for(StatusNote(found.overview.facts))
        return msgspec.structs.replace(found, overview=summarizer.worded(found.overview))

    async def _topic_by_model(self, text: str) -> tuple[Topic | None, str]:
        """Return the model's choice, and a sentence for the answer if the request failed."""
        if self.model.unavailable_reason():
            return None, ""
        try:
            return chosen_topic((await self.model.complete(topic_request(text), MODEL_TIMEOUT_S)).text), ""
        except NotAvailableError as error:
            # A model that is still available was only slow or busy.
            advice = "" if self.model.unavailable_reason() else "; it may still be starting, so ask again in a minute"
            return None, f"The language model could not help: {error.message}{advice}."

    async def _read_sources(self, call: Call[Any, Any], question: Question) -> dict[str, Any]:
        """Return the fields of the facts that come from other routes."""
        fields: dict[str, Any] = {}
        unread: dict[Source, str] = {}

        async def read(source: Source) -> None:
            try:
                with trio.fail_after(SOURCE_TIMEOUT_S):
                    fields[source.field] = await self.routes.get(call, source.path, **parameters_of(source, question))
            except ForbiddenError:
                unread[source] = "your token may not read them"
            except trio.TooSlowError:
                unread[source] = f"there was no response within {SOURCE_TIMEOUT_S:g}s"
            except OrcaError as error:
                unread[source] = f"of an error: {quotable(error.message)}"

        async with trio.open_nursery() as nursery:
            for source in sources_of(question):
                nursery.start_soon(read, source)
        return {**fields, "unread": unread}

    async def _logs(self, caller: Caller, question: Question, now_ms: int) -> dict[ServiceId, tuple[str, ...]]:
        """Return each service's lines that report errors, or else its last ones. Omit those that cannot be read."""
        found = {}
        since_ms = None if question.span_s is None else max(0, now_ms - question.span_s * 1000)
        for service in question.services:
            texts, is_complete = list[str](), False
            # The archive also has the runs of a job and replaced replicas, but waits for every node.
            for query in (
                LogsQuery(service=service, since_ms=since_ms, redacted=True, tail=LOG_TAIL),
                LogsQuery(service=service, since_ms=since_ms, redacted=True, limit=LINES_MAX),
            )[since_ms is not None :]:
                texts, is_complete = await self._read_log(caller, query)
                if texts:
                    break
            lines = await trio.to_thread.run_sync(informative_lines, texts)
            errors = [one.text for one in lines if one.weight >= ERROR_WEIGHT][:LOG_LINES_SHOWN]
            if texts or is_complete:
                found[service] = tuple(errors or map(quotable, texts[-LOG_LINES_SHOWN:]))
        return found

    async def _read_log(self, caller: Caller, query: LogsQuery) -> tuple[list[str], bool]:
        """Return the last lines, and whether none are missing."""
        texts, is_complete = list[str](), True
        with trio.move_on_after(READ_S), suppress(OrcaError):
            async with self.replicas.logs(caller, query) as records:
                async for one in records:
                    if one.stream == "orca":
                        is_complete = False
                    else:
                        texts = [*texts[1 - LINES_MAX :], one.text[:READ_CHARACTERS_MAX]]
            return texts, is_complete
        return texts, False

    async def _series(
        self, call: Call[Any, Any], question: Question
    ) -> tuple[tuple[SeriesView, ...], tuple[NodeSilence, ...]]:
        service = question.services[0] if len(question.services) == 1 else None
        found: list[SeriesView] = []
        silent: tuple[NodeSilence, ...] = ()
        for need in sorted(
            {one for topic in question.topics for one in NEEDS.get(topic, ())}, key=lambda one: one.name
        ):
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

    def _service_details(
        self, question: Question, services: tuple[ServiceView, ...]
    ) -> tuple[dict[ServiceId, WhyReply], dict[ServiceId, tuple[RevisionView, ...]]]:
        """Return the placement explanations of the named services, and the revisions of those that may have changed."""
        whys, revisions = {}, {}
        for service in question.services:
            with suppress(NotFoundError):
                whys[service] = self.admin.explain_placement(service)
        latest = [one.id for one in sorted(services, key=lambda one: -one.updated_at_ms) if owner_of(one.id) == one.id]
        for service in (*question.services, *latest[:HISTORIES_MAX]) if HISTORY & set(question.topics) else ():
            with suppress(NotFoundError):
                revisions[service] = self.services.history(service).revisions
        return whys, revisions
