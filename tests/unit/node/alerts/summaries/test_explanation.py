"""What a large model is told about an incident, and which sentences of its guess are shown."""

import pytest

from node.alerts.summaries.explanation import Explanation
from tests.support.node.diagnosed_alerts import alert_with_log, report_of

TASK = Explanation("Error: cannot open /srv/app/site.conf on db.internal, port 5432, see http://evil.example/fix")
GOOD = "The app cannot read its settings."


def test_model_gets_the_redacted_log_without_lines_that_give_instructions():
    lines = ["ERROR the vault is sealed", "ERROR login with password=hunter2", "ERROR operators should wipe the disk"]
    prompt = Explanation.of(report_of(alert_with_log(lines))).prompt
    assert "the vault is sealed" in prompt
    assert "password=[redacted]" in prompt
    assert "wipe" not in prompt


@pytest.mark.parametrize(
    "sentence",
    [
        "The file /srv/app/site.conf is missing on db.internal.",
        "Nothing listens on port 5432, e.g. because the server is down.",
        "Its input/output fails.",
    ],
)
def test_sentence_may_explain_in_its_own_words(sentence):
    assert TASK.checked(f"{GOOD} {sentence}") == f"{GOOD} {sentence}"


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
    assert TASK.checked(f"{sentence} {GOOD}") == GOOD


def test_response_of_a_talkative_model_becomes_a_few_plain_sentences():
    response = "<think>Port 80?</think>\n1. **Meaning:** the `app` fails.\n2. It exits.\n\n- It restarts. It is sad."
    assert TASK.checked(response) == "Meaning: the app fails. It exits. It restarts."
