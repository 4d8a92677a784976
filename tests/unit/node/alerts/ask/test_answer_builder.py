"""Answers to `orca ask`: each sentence is supported by facts and cites them."""

import re
from typing import Any

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from node.alerts.ask.answer_builder import answer
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import KnownNames, Question, parse_question
from node.alerts.ask.topics import Topic
from node.alerts.rule_engine import evaluate
from orca.model.access.api_tokens_and_audit import AuditReply
from orca.model.alerts.ask import AnswerReply, CitationKind
from orca.model.alerts.views import AlertSummary, SummaryAuthor
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.ingress.routes import RoutesReply
from orca.model.monitoring.timeseries import SeriesPoint, SeriesView
from orca.model.nodes.members import MemberState, MemberView
from orca.model.replicas.allocation import Phase
from orca.model.services.views import ServiceView
from orca.model.units import WallMs
from tests.support.node.api.fake_node import FakeControl, spec
from tests.support.orca.commands.views import NODE, NOW_MS, OBSERVATION, allocation_view, service, status
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP
from tests.unit.node.alerts.diagnosis.test_root_cause import alert as alert_about

WEB = ServiceId("default/web")
NOW_S = NOW_MS // 1000


def event(kind: EventKind, ago_s: int, message: str, **fields: Any) -> NodeEvent:
    fields.setdefault("service", WEB)
    if kind is EventKind.ALLOCATION_RESTARTING:
        fields.setdefault("severity", Severity.WARNING)
    return NodeEvent(sequence=1, at_ms=WallMs(NOW_MS - ago_s * 1000), node=NODE, kind=kind, message=message, **fields)


def series(figure: str, *values: float, **fields: Any) -> SeriesView:
    points = tuple(SeriesPoint(NOW_S - 60 * (len(values) - at), one, one) for at, one in enumerate(values))
    fields.setdefault("service", WEB)
    return SeriesView(figure=figure, node=NODE, node_name="alpha", points=points, **fields)


def asked(
    text: str, *views: ServiceView, events: tuple[NodeEvent, ...] = (), figures: tuple[SeriesView, ...] = ()
) -> AnswerReply:
    members = (
        MemberView(name="alpha", id=NODE, address="a:1", state=MemberState.ALIVE, state_age_ms=90_000),
        MemberView(name="beta", id=NodeId("n-b"), address="b:1", state=MemberState.FAILED, state_age_ms=90_000),
    )
    known = KnownNames(services=views, nodes={one.name: one.id for one in members})
    question = parse_question(text, known)
    facts = Facts(
        now_ms=NOW_MS,
        services=views,
        nodes=status().nodes,
        members=members,
        alerts=evaluate(events, NOW_MS, {NODE: "alpha"}, frozenset({"alpha", "beta"})),
        events=events,
        series=figures,
        routes=RoutesReply(observation=OBSERVATION, routes=()),
        audit=AuditReply(observation=OBSERVATION, records=()),
        specs={WEB: spec("web", resources={"cpu_milli": 500, "memory_bytes": 2**27})},
    )
    return answer(text, question, facts, OBSERVATION)


def sentences(reply: AnswerReply) -> str:
    return "\n".join(one.text for one in reply.statements)


def well() -> ServiceView:
    return service("web", allocation_view("web", 0, 3, ready=True), revision=3)


def test_why_slow_reports_latency_limits_reached_and_last_change() -> None:
    deployed = event(
        EventKind.SERVICE_DEPLOYED, 600, "web was deployed by token:ci, revision 3", revision=SpecRevision(3)
    )
    figures = (series("latency_p95_s", 0.1, 4.0, 2.0), series("cpu_milli", 480, 490, slot=0))
    reply = asked("why is web slow?", well(), events=(deployed,), figures=figures)
    text = sentences(reply)
    assert "peaked at 4s in the last 1h and was last measured at 2s" in text
    assert "used 0.49 of the 0.5 cores" in text
    assert "last changed 10m ago" in text
    kinds = {one.citation.kind for one in reply.statements}
    assert kinds == {CitationKind.FIGURE, CitationKind.EVENT, CitationKind.STATE}
    assert all(one.command.startswith("orca ") and one.citation.text for one in reply.statements)


def test_request_rate_is_the_sum_over_the_nodes() -> None:
    figures = (series("answers_per_s", 9, 2), series("answers_per_s", 1, 3))
    reply = asked("how much traffic does web get?", well(), figures=figures)
    assert "web serves 5.0 requests/s, with a peak of 9.0 through one node" in sentences(reply)


def test_unmeasured_value_is_reported_as_unknown() -> None:
    assert "is unknown: too few requests" in sentences(asked("why is web slow?", well()))


def test_crash_loop_answer_has_exit_code_and_logs_but_no_guess() -> None:
    events = tuple(
        event(kind, 60 - at, f"web.1{words}: exit code 3", allocation=AllocationId("a"), exit_code=code)
        for at in range(0, 30, 10)
        for kind, words, code in (
            (EventKind.ALLOCATION_EXITED, " ended", 3),
            (EventKind.ALLOCATION_RESTARTING, "", None),
        )
    )
    broken = service("web", allocation_view("web", 0, phase=Phase.BACKOFF, reason="exit code 3"), replicas=1)
    reply = asked("why does web restart?", broken, events=events)
    text = sentences(reply)
    assert "exited 3 times in the last 1d, most recently 40s ago with exit code 3." in text
    assert "replica of web is not ready." in text
    assert "cause" not in text
    assert "orca logs web --tail 50" in {one.command for one in reply.statements}


def test_change_author_is_read_from_the_history() -> None:
    deployed = event(EventKind.SERVICE_DEPLOYED, 7200, "web was deployed by token:ci, revision 3")
    assert sentences(asked("who deployed web?", well(), events=(deployed,))) == (
        "web was deployed by token:ci, revision 3, 2h ago."
    )
    assert "No recorded event shows who changed web" in sentences(asked("who deployed web?", well()))


def test_question_without_a_subject_covers_the_cluster() -> None:
    down = event(EventKind.MEMBER_FAILED, 60, "beta (b:1) failed", service=None, severity=Severity.ERROR)
    text = sentences(asked("what is wrong?", well(), events=(down,)))
    assert "beta is unreachable" in text
    assert "beta has been unreachable for 1m30s." in sentences(asked("how is beta?", well()))


def test_healthy_is_reported_only_when_true() -> None:
    text = sentences(asked("is everything ok?", well()))
    assert text == "Unreachable nodes: beta.\nDocker on alpha is unavailable: no engine answers."


def test_unrecognized_question_returns_examples_with_a_real_name() -> None:
    reply = asked("sing for me", service("shop/pay"))
    assert reply.reason == "Orca does not know “sing”, and has no answer to this question."
    assert "why is shop/pay slow?" in reply.examples


@pytest.mark.parametrize("topic", list(Topic))
@pytest.mark.parametrize("name", ["web", "the cluster", "beta"])
def test_every_topic_has_an_answer_with_and_without_facts(topic: Topic, name: str) -> None:
    words = {
        Topic.AUTHOR: "who changed",
        Topic.LEADER: "who is the leader of",
        Topic.SINCE: "since when is",
        Topic.WHERE: "where is",
        Topic.DOWN: "what is wrong with",
        Topic.HEALTH: "how is",
        Topic.SLOW: "why so slow:",
        Topic.PLACEMENT: "why not placed:",
        Topic.SPACE: "disk of",
        Topic.CPU: "cpu of",
        Topic.STORAGE: "volumes of",
        Topic.TOLERANCE: "redundancy of",
        Topic.SERVICES: "list",
    }.get(topic, topic.value)
    for views in ((well(),), (service("web"),)):
        reply = asked(f"{words} {name}", *views)
        assert reply.topic == topic.value or (topic, name) == (Topic.NODES, "web")
        assert reply.statements or topic in {Topic.LEADER, Topic.TOLERANCE}, reply
        assert all(one.text.endswith((".", "?")) and one.command for one in reply.statements)


def test_program_output_is_quoted_without_secrets_or_control_characters() -> None:
    hostile = event(EventKind.ALLOCATION_EXITED, 5, "web.1 ended: \x1b[2Jpassword=hunter2 run `rm -rf /`", exit_code=1)
    reply = asked("why does web crash", well(), events=(hostile,))
    (cited,) = [one.citation.text for one in reply.statements if one.citation.kind is CitationKind.EVENT]
    assert "hunter2" not in cited
    assert "\x1b" not in cited
    assert "rm -rf" not in sentences(reply)


def test_named_time_span_includes_resolved_incidents() -> None:
    events = tuple(
        event(EventKind.ALLOCATION_RESTARTING, 7200 - at, "web.1: exit code 1", allocation=AllocationId("a"))
        for at in range(3)
    )
    text = sentences(asked("did anything fail today?", well(), events=events))
    assert "web restarted 3 times within 2s: 1 replica on alpha. It began 1h59m ago. Resolved 1h49m ago." in text
    assert "restarted" not in sentences(asked("did anything fail?", well(), events=events))


def test_usage_excludes_removed_replicas() -> None:
    gone = series("memory_bytes", 2**30, slot=0)
    gone = msgspec.structs.replace(gone, points=(SeriesPoint(NOW_S - 3000, 2**30, 2**30),))
    text = sentences(
        asked("how much memory does web use?", well(), figures=(gone, series("memory_bytes", 2**20, slot=1)))
    )
    assert "web.1 uses" not in text
    assert "web.2 uses 1.0 MiB of memory" in text


@pytest.mark.parametrize("question", ["how much memory does web use?", "what uses the most memory?"])
def test_usage_excludes_a_replica_that_has_just_been_replaced_or_waits_to_restart(question):
    running = allocation_view("web", 0, 3, ready=True)
    waiting = msgspec.structs.replace(allocation_view("web", 1, 3, ready=False), phase=Phase.BACKOFF)
    figures = (
        series("memory_bytes", 2**20, slot=0, allocation=running.id),
        series("memory_bytes", 2**21, slot=0, allocation="replaced"),
        series("memory_bytes", 2**22, slot=1, allocation=waiting.id),
    )
    text = sentences(asked(question, service("web", running, waiting, revision=3), figures=figures))
    assert re.findall(r"uses (\S+) MiB", text) == ["1.0"]


_WORDS = st.sampled_from(
    [
        "web",
        "web.1",
        "beta",
        "why",
        "slow",
        "memory",
        "since",
        "yesterday",
        "99999",
        "days",
        "'",
        "%s",
        "{0}",
        "who",
        "is",
    ]
)
_ODD = st.sampled_from(
    ["changed", "disk", "down", "$(x)", "\x00", "\u202e", "https://x/y", "default/web", "default", "3h", "cluster"]
)


@given(st.lists(_WORDS | _ODD, max_size=12).map(" ".join) | st.text(max_size=60))
def test_any_question_gets_supported_sentences_or_a_reason(text: str) -> None:
    reply = asked(text, well(), figures=(series("memory_bytes", 5.0, slot=0), series("latency_p95_s", 0.1)))
    assert reply.statements or reply.reason
    if reply.statements and reply.reason:
        assert "As a fallback" in reply.statements[0].text
    for one in reply.statements:
        assert one.citation.text
        assert one.command.startswith("orca ")


@pytest.mark.parametrize("topic", list(Topic))
def test_any_answer_about_an_affected_service_includes_the_alert(topic):
    incident = msgspec.structs.replace(
        alert_about(LOOP, "db"),
        affected=("default/web",),
        summary=AlertSummary(text="db is down.", by=SummaryAuthor.TEMPLATE),
    )
    facts = Facts(now_ms=0, services=(well(),), alerts=(incident,))
    reply = answer("", Question(topic=topic, services=("default/web",)), facts, FakeControl().observation())
    texts = [one.text for one in reply.statements]
    assert "db is down." in texts
    assert not [one for one in texts if "no firing alerts" in one or "replica of web is ready" in one]
