"""The questions of someone who has just been paged."""

import pytest
from msgspec.structs import replace

from node.alerts.ask.answer_builder import answer
from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.incident_answers import in_view_of
from node.alerts.ask.model_topic import needs_model, with_topic
from node.alerts.ask.topics import Topic
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.deploys.requests import RevisionView
from orca.model.events import Severity
from orca.model.nodes.loss import LossImpact, LossTopic
from tests.support.orca.commands.views import NOW_MS, OBSERVATION
from tests.unit.node.alerts.ask.test_answer_builder import sentences
from tests.unit.node.alerts.ask.test_checks import FACTS, KNOWN, loss_facts, said
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE, alert

CHANGE = RecentChange(
    service="crm/api",
    revision=2,
    at_ms=NOW_MS - 360_000,
    key="env.A",
    text="A was set",
    support=ChangeSupport.LIKELY,
    reason="only that revision fails",
)
BLAMED = "The evidence points to it for the failure of crm/api: only that revision fails."
OUTAGE = replace(alert(LOOP, "crm/api", NOW_MS - 300_000), service="crm/api", changes=(CHANGE,))


@pytest.mark.parametrize("earlier", [[], ["is api ok?"]])
@pytest.mark.parametrize(
    ("text", "start"),
    [
        ("What should I do first?", "Look at crm/api first."),
        ("will restarting it help?", "Orca does not advise a restart"),
        ("when did it go down?", "crm/api began to restart repeatedly 5m ago"),
        ("how long has it been failing?", "crm/api began to restart repeatedly 5m ago"),
        ("did a deploy cause it?", f"6m ago, A was set. {BLAMED}"),
        ("was it the metrics release?", "No evidence points to shop/metrics."),
        ("are customers affected?", "Affected: crm/api."),
        ("where does it run?", "crm/api.1 is on n1"),
        ("mute it for two hours", "To stop all such notifications, run `orca alerts silence crm/api --for 2h "),
        ("can I turn off alerts?", "To stop all such notifications, run `orca alerts silence crm/api --for 1h "),
        ("will a rollback wipe the volume?", "A rollback leaves the data"),
        ("what happens to the data if I revert it?", "A rollback leaves the data"),
    ],
)
def test_answer_starts_with_what_was_asked(earlier, text, start):
    question = in_view_of([OUTAGE], parse_conversation(earlier, text, KNOWN))
    reply = answer(text, question, replace(FACTS, alerts=(OUTAGE,)), OBSERVATION)
    statements = reply.statements[1:] if question.subject_source else reply.statements
    assert statements[0].text.startswith(start)
    assert not reply.left_out
    assert not needs_model(text, question)


def test_deploy_that_is_only_near_in_time_is_not_blamed():
    outage = replace(OUTAGE, changes=(replace(CHANGE, support=ChangeSupport.POSSIBLE),))
    assert "only its time points to it." in said("did a deploy cause it?", alerts=(outage,))


def test_choice_of_the_model_keeps_the_unknown_words():
    text = "is the api queue backing up?"
    question = parse_conversation([], text, KNOWN)
    assert needs_model(text, question)
    assert with_topic(question, None) == question

    chosen = with_topic(question, Topic.SLOW)
    assert (chosen.topic, chosen.left_out) == (Topic.SLOW, ("queue", "backing"))


@pytest.mark.parametrize("text", ["why is wbe slow", "is n3 ok", "is shop/cart up"])
def test_model_cannot_talk_a_wrong_name_away(text):
    assert not needs_model(text, parse_conversation([], text, KNOWN))


def test_reboot_interrupts_services_but_only_a_loss_takes_data():
    impacts = (
        LossImpact(topic=LossTopic.SERVICE, severity=Severity.ERROR, subject="db", message="stops", stays_down=True),
        LossImpact(topic=LossTopic.DATA, severity=Severity.ERROR, subject="files", message="loses data"),
    )
    facts = loss_facts("n1", "n2", "n3")
    facts["loss"] = replace(facts["loss"], nodes=(replace(facts["loss"].nodes[0], impacts=impacts),))

    reboot = said("Is it safe to reboot n1?", **facts)
    assert "Down until n1 is back: db." in reboot
    assert "loses data" not in reboot
    assert "loses data" in said("what if n1 dies?", **facts)


def guessed(text, topic):
    question = in_view_of([OUTAGE], with_topic(parse_conversation([], text, KNOWN), topic))
    reply = answer(text, question, replace(FACTS, alerts=(OUTAGE,)), OBSERVATION)
    return question.topics, sentences(reply)


@pytest.mark.parametrize(
    ("text", "chosen", "topics"),
    [
        ("may I go to bed", Topic.TOLERANCE, (Topic.HEALTH,)),
        ("may I yank a server", Topic.TOLERANCE, (Topic.TOLERANCE, Topic.HEALTH)),
        ("where to dig", Topic.FIX, (Topic.WHERE, Topic.FIX, Topic.HEALTH)),
        ("where does api dwell", Topic.WHERE, (Topic.WHERE, Topic.HEALTH, Topic.RESTARTS)),
    ],
)
def test_choice_of_the_model_is_added_to_the_fallback(text, chosen, topics):
    assert guessed(text, chosen)[0] == topics


def test_wrong_choice_admits_its_limits_and_still_shows_the_incident():
    _, text = guessed("how many refunds so far", Topic.VERSION)
    assert "has no answer about that. The language model chose the closest query" in text
    assert OUTAGE.headline in text
    assert "no answer" not in said("is api ok?")


def test_changes_say_which_revision_is_blamed():
    first = RevisionView(revision=1, created_at_ms=NOW_MS, cause="deploy", workload="", replicas=1, is_current=False)
    second = replace(first, revision=2, author="ann")
    facts = {"revisions": {"crm/api": (second, first), "shop/metrics": (second,)}, "alerts": (OUTAGE,)}

    lines = said("what changed?", **facts).splitlines()
    assert [BLAMED in line for line in lines if line.startswith("Revision")] == [True, False, False]
    assert "evidence" not in said("what changed?", revisions=facts["revisions"])


@pytest.mark.parametrize("support", [ChangeSupport.LIKELY, ChangeSupport.POSSIBLE])
def test_who_deployed_last_says_of_the_deploy_what_its_alert_says(support):
    change = replace(CHANGE, support=support)
    outage = replace(OUTAGE, changes=(change,))
    revision = RevisionView(
        revision=2, created_at_ms=CHANGE.at_ms, cause="deploy", workload="", replicas=1, is_current=True, author="ann"
    )

    text = said("who deployed last?", revisions={"crm/api": (revision,)}, alerts=(outage,))

    assert "ann" in text
    assert (BLAMED in text) == change.is_blamed
    assert ("only its time points to it" in text) != change.is_blamed


def test_question_about_502s_names_the_services_that_return_them():
    merged = replace(OUTAGE, affected=("shop/web",), stands_for=("error-surge:shop/web",))
    surge = replace(alert(SURGE, "blog/web", NOW_MS), id="error-surge:blog/web", service="blog/web")

    text = said("why are we getting 502s", alerts=(merged, surge))

    assert text.startswith("The 5xx errors come from shop/web, blog/web.")
