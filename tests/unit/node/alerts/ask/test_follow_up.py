"""Questions that describe a service, contain typos, or continue earlier ones."""

import pytest

from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.model_topic import needs_model, with_topic
from node.alerts.ask.question_parser import KnownNames
from node.alerts.ask.topics import Topic
from orca.cli.conversation import QUESTIONS_MAX, Conversation
from orca.model.spec.service import ContainerImage, ServiceSpec
from tests.support.node.incidents import view_of

SPECS = [
    ServiceSpec(name=name, source=ContainerImage(image=image))
    for name, image in (("store", "postgres:16"), ("sessions", "library/redis:7"), ("web1", "shop:2"))
]
KNOWN = KnownNames(services=tuple(view_of(one, ready=1) for one in SPECS), specs={one.id: one for one in SPECS})


@pytest.mark.parametrize(
    ("questions", "topic", "services"),
    [
        (["is the database ok"], Topic.HEALTH, ["store"]),
        (["why does postgress keep restarting"], Topic.RESTARTS, ["store"]),
        (["how many replcias does web1 have"], Topic.REPLICAS, ["web1"]),
        (["web1 shows 1/1 ready so it is fine?"], Topic.HEALTH, ["web1"]),
        (["should I roll something back?"], Topic.FIX, []),
        (["can I lose a node"], Topic.TOLERANCE, []),
        (["what does web1 depend on"], Topic.DEPENDENCIES, ["web1"]),
        (["is store ok", "and its logs?"], Topic.LOGS, ["store"]),
        (["is store ok", "since when?"], Topic.SINCE, ["store"]),
        (["is store ok", "how do I fix it"], Topic.FIX, ["store"]),
        (["how much memory does store use", "what about redis?"], Topic.MEMORY, ["sessions"]),
        (["where is store", "and web1?", "which image is it"], Topic.VERSION, ["web1"]),
        (["how much memory does store use", "okay, then web1?"], Topic.MEMORY, ["web1"]),
        (["how much memory does store use", "web1 ok now?"], Topic.HEALTH, ["web1"]),
        (["is store ok", "ok now what?"], Topic.FIX, ["store"]),
        (["which version is web1 on", "what was it earlier?"], Topic.CHANGES, ["web1"]),
        (["is store ok", "which other services does it affect?"], Topic.IMPACT, ["store"]),
        (["is store ok", "anything else that is broken?"], Topic.DOWN, []),
        (["is store ok", "what changed?"], Topic.CHANGES, ["store"]),
        (["is store ok", "did anything change?"], Topic.CHANGES, ["store"]),
        (["is store ok", "what do the logs say?"], Topic.LOGS, ["store"]),
        (["is store ok", "what is wrong with it?"], Topic.DOWN, ["store"]),
        (["is store ok", "are all requests failing?"], Topic.DOWN, []),
        (["is store ok", "what changed?", "who made the last deploy?"], Topic.AUTHOR, []),
        (["is store ok", "when did the outage start"], Topic.SINCE, []),
        (["is store ok", "is there a backup"], Topic.BACKUPS, []),
        (["is store ok", "is checkout down"], Topic.DOWN, []),
        (["is store ok", "is it safe to reboot the server"], Topic.TOLERANCE, []),
        (["is store ok", "what uses the most memory?"], Topic.MEMORY, []),
        (["is store ok", "is everything ok?"], Topic.HEALTH, []),
        (["is store ok", "what's broken?"], Topic.DOWN, []),
    ],
)
def test_last_question_is_understood(questions, topic, services):
    found = parse_conversation(questions[:-1], questions[-1], KNOWN)
    assert (found.topic, found.services) == (topic, tuple(f"default/{one}" for one in services))


def test_unknown_name_is_neither_guessed_nor_taken_from_an_earlier_question():
    found = parse_conversation(["is store ok"], "is web2 ok", KNOWN)
    assert (found.unknown, found.services) == (("web2",), ())


def test_model_chooses_the_topic_only_when_keywords_do_not():
    clear, vague = "why is web1 slow", "web1 takes ages"
    assert [needs_model(one, parse_conversation([], one, KNOWN)) for one in (clear, vague)] == [False, True]
    parsed = parse_conversation([], vague, KNOWN)
    assert [with_topic(parsed, one).topic for one in (Topic.SLOW, None)] == [Topic.SLOW, None]


def test_earlier_question_does_not_narrow_a_description():
    other = ServiceSpec(project="bank", name="ledger", source=ContainerImage(image="postgres:16"))
    known = KnownNames(services=(*KNOWN.services, view_of(other, ready=1)), specs={**KNOWN.specs, other.id: other})
    assert len(parse_conversation([], "is the database ok?", known).services) == 2
    assert len(parse_conversation(["is web1 ok?"], "is the database ok?", known).services) == 2


def test_subject_outlasts_the_question_that_named_it():
    conversation = Conversation()
    for question in ["is store ok?", *["and its logs?"] * 2 * QUESTIONS_MAX]:
        conversation.add(question, ["store"])
    assert len(conversation.questions) == QUESTIONS_MAX
    assert parse_conversation(conversation.questions, "since when?", KNOWN).services == ("default/store",)
