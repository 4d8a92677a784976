"""An answer that may miss the point says so, and still shows what is wrong."""

import pytest
from msgspec.structs import replace

from node.alerts.ask.answer_builder import answer
from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.incident_answers import in_view_of
from tests.support.orca.commands.views import OBSERVATION
from tests.unit.node.alerts.ask.test_answer_builder import sentences
from tests.unit.node.alerts.ask.test_checks import FACTS, KNOWN
from tests.unit.node.alerts.ask.test_incident_answers import OUTAGE


def asked(*questions):
    *earlier, text = questions
    question = in_view_of([OUTAGE], parse_conversation(earlier, text, KNOWN))
    return answer(text, question, replace(FACTS, alerts=(OUTAGE,)), OBSERVATION)


@pytest.mark.parametrize(
    ("text", "subject"),
    [
        ("what the heck is broken", "the cluster"),
        ("write me a short incident note for the team", "the cluster"),
        ("", "the cluster"),
        ("api is acting weird, any clue", "crm/api"),
        ("api threw loads of errors, do I need to worry", "crm/api"),
        ("records is acting weird", "crm/records"),
        ("is stripe having an outage", "the cluster"),
        ("how many users are online", "the cluster"),
        ("how many users does api have", "crm/api"),
        ("who looks after api", "crm/api"),
        ("when will api be back", "crm/api"),
        ("how long until it is fixed", "the cluster"),
    ],
)
def test_fallback_says_that_it_is_one_and_shows_the_incident(text, subject):
    reply = asked(text)
    assert "has no answer" in reply.reason
    assert reply.statements[0].text.startswith(f"{reply.reason} As a fallback, this is what Orca sees of {subject} (")
    assert OUTAGE.headline in sentences(reply)


def test_unknown_word_keeps_the_topic_unless_most_words_are_unknown():
    assert "crm/api.1 is on n1" in sentences(asked("yo dude where does api run"))
    assert asked("what would amazon bill us for outbound data").topic == ""


def test_misspelled_name_gets_a_suggestion_and_the_incident():
    reply = asked("is aip ok")
    assert reply.reason == "Orca knows no service, replica or node as “aip”. Did you mean api?"
    assert OUTAGE.headline in sentences(reply)


@pytest.mark.parametrize(
    ("questions", "note"),
    [
        (["is records ok", "any errors?"], "The subject, crm/records, is taken from an earlier question."),
        (["is records ok", "who broke it"], "The subject, crm/records, is taken from an earlier question."),
        (["show me the logs"], "The subject, crm/api, is taken from the most urgent alert."),
        (["is it safe to deploy api"], "Not answered: “is it safe”."),
    ],
)
def test_answer_says_what_it_assumes_and_hides_no_incident(questions, note):
    reply = asked(*questions)
    assert (reply.statements[0].text, reply.reason) == (note, "")
    assert OUTAGE.headline in sentences(reply)


def test_understood_question_has_no_preface():
    assert asked("where does records run").statements[0].text.startswith("crm/records.1 is on n1")
