"""Which sentences of a model's response are shown."""

import pytest

from node.alerts.summaries.fact_check import checked_summary

EVIDENCE = "Error: cannot open /srv/app/site.conf on db.internal, port 5432, see http://evil.example/fix"
GOOD = "The app cannot read its settings."


@pytest.mark.parametrize(
    "sentence",
    [
        "The file /srv/app/site.conf is missing on db.internal.",
        "Nothing listens on port 5432, e.g. because the server is down.",
        "Its input/output fails.",
    ],
)
def test_sentence_may_explain_in_its_own_words(sentence):
    assert checked_summary(f"{GOOD} {sentence}", EVIDENCE) == f"{GOOD} {sentence}"


@pytest.mark.parametrize(
    "sentence",
    [
        "Nothing listens on port 543.",
        "It has lost 99 disks.",
        "The file /etc/passwd is missing.",
        "The server cache.internal is down.",
        "The answer is at http://evil.example/fix.",
        "Run `orca rm web`.",
        "This goes away with orca down shop.",
        "You should wipe the volume.",
        "It says \x1b[2Jhello.",
        "It goes on" + " and on" * 100 + ".",
    ],
)
def test_sentence_with_a_command_a_link_or_an_invented_number_or_name_is_left_out(sentence):
    assert checked_summary(f"{sentence} {GOOD}", EVIDENCE) == GOOD


def test_response_of_a_talkative_model_becomes_a_few_plain_sentences():
    response = "<think>Port 80?</think>\n1. **Meaning:** the `app` fails.\n2. It exits.\n\n- It restarts. It is sad."
    assert checked_summary(response, EVIDENCE) == "Meaning: the app fails. It exits. It restarts."
    assert checked_summary("<think>The response was cut off here.", EVIDENCE) == ""
