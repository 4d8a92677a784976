"""`GET /v1/ask`: a question in plain words, answered from what the other routes give to whoever asks."""

from typing import Any, Final, TypeVar

import msgspec
import trio

from node.answers.answer import answer, unanswered
from node.answers.facts import NEEDS, Facts, Need
from node.answers.question import Known, Question, read_question
from node.answers.services import USED_S
from node.api.alerts import alerts_of, history_of
from node.api.call import Call, NoBody, Route
from node.api.handlers import seen_by
from node.api.params import AskQuery, SeriesOf, SeriesQuery
from node.api.series import list_series
from orca.errors import NotFoundError
from orca.model.answer import AnswerReply
from orca.model.ids import ServiceId
from orca.model.placement_view import WhyReply
from orca.model.series import SeriesView
from orca.model.spec import ServiceSpec
from orca.model.view import NodeSilence

Q = TypeVar("Q", bound=msgspec.Struct)
POINTS: Final = 60
_OF: Final = {
    Need.TRAFFIC: (SeriesOf.SERVICES, ("latency_p95_s", "error_share")),
    Need.USE: (SeriesOf.COPIES, ("memory_bytes", "cpu_milli")),
    Need.COMPUTERS: (
        SeriesOf.NODES,
        ("node_cpu_share", "node_memory_share", "disk_free_share", "certificate_left_share", "gpu_busy_share"),
    ),
}


async def answer_question(call: Call[AskQuery, NoBody]) -> AnswerReply:
    """`GET /v1/ask`."""
    control, text = call.control, call.query.question
    status = seen_by(call.caller, control, await control.status())
    members = control.membership.members()
    known = Known(services=status.services, nodes={one.name: one.id for one in members})
    observation = status.observation

    def read() -> tuple[Question, AnswerReply | None]:
        question = read_question(text, known)
        return question, unanswered(text, question, known, observation)

    # In a thread: a word is compared with the names of thousands of services, to say which one may be meant.
    question, without = await trio.to_thread.run_sync(read)
    if without is not None:
        return without
    page = await history_of(call)
    alerts = await alerts_of(call, page)
    series, silent = await _series(call, question)
    whys, specs = _of_named(call, question)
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
        quorum=control.quorum.describe(observation),
    )
    missing = {one.node: one for one in (*page.silent, *silent)}
    found = await trio.to_thread.run_sync(answer, text, question, facts, observation)
    return msgspec.structs.replace(found, silent=tuple(missing.values()))


def _asking(call: Call[Any, Any], query: Q) -> Call[Q, NoBody]:
    """The same caller's call of another route."""
    return Call(call.control, call.request, call.caller, call.path, query, NoBody(), far=call.far)


async def _series(call: Call[Any, Any], question: Question) -> tuple[tuple[SeriesView, ...], tuple[NodeSilence, ...]]:
    assert question.topic is not None, "what has no topic needs no facts"
    service = question.services[0] if len(question.services) == 1 else None
    found: list[SeriesView] = []
    silent: tuple[NodeSilence, ...] = ()
    for need in sorted(NEEDS.get(question.topic, ()), key=lambda one: one.name):
        of, figures = _OF[need]
        if of is SeriesOf.NODES and call.caller.projects:
            continue  # figures of nodes are of all projects
        query = SeriesQuery(
            since_s=question.span(USED_S),
            points=POINTS,
            of=of,
            figure=figures,
            service=None if of is SeriesOf.NODES else service,
        )
        reply = await list_series(_asking(call, query))
        found += reply.series
        silent = reply.silent
    return tuple(found), silent


def _of_named(
    call: Call[Any, Any], question: Question
) -> tuple[dict[ServiceId, WhyReply], dict[ServiceId, ServiceSpec]]:
    """Why their copies are where they are, and what the services that are named ask for."""
    whys, specs = {}, {}
    for service in question.services:
        try:
            whys[service] = call.control.upkeep.why(service)
            specs[service] = call.control.service(service).spec
        except NotFoundError:
            continue  # removed since it was looked up
    return whys, specs


ANSWER_ROUTES: Final = (
    Route(
        method="GET",
        path="/v1/ask",
        handler=answer_question,
        summary="A question in plain words, answered with what supports each sentence",
        tag="alerts",
        reply=AnswerReply,
        query=AskQuery,
    ),
)
