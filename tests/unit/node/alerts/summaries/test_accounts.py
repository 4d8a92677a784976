"""An account has selected lines and checked sentences that add to the headline, whichever model writes it."""

import pytest
from msgspec.structs import replace

from node.alerts.local_model.background import BackgroundCompletions
from node.alerts.summaries.account_prompt import ACCOUNT_EXAMPLES
from node.alerts.summaries.accounts import Accounts
from node.alerts.summaries.fact_check import check_account
from node.alerts.summaries.line_selection import candidates_of, cited_in
from node.alerts.summaries.local_writer import LocalWriter
from orca.errors import NotAvailableError
from orca.model.incident_evidence import ChangeSupport, ReportItem, ReportSection
from orca.model.incident_report import IncidentReport
from tests.support.node.api.fake_model import FakeModel, FakeWriter

HEADLINE = (
    "web returns errors, probably because of a bug (“DepotError: the shelf is unavailable”). See `orca logs web`."
)
SEALED = "db logged: 2027-01-05 10:11:12 ERROR vault 7 is sealed"
CHANGE = 'revision 2 of web changed env.MODE from "live" to "draft"'


def item(number, section, text, at_ms=None, **fields):
    name, _, line = text.partition(" logged: ")
    return ReportItem(
        number=number, section=ReportSection(section), text=text, at_ms=at_ms, logged_by=name, line=line, **fields
    )


def report(*logs, impact="50% of requests fail.", changed_at_ms=None):
    """The impact is item 1, and the log lines follow. The change, if there is one, is last."""
    entries = [("impact", impact, None), *(("logs", line, None) for line in logs)]
    if changed_at_ms is not None:
        entries.append(("changes", CHANGE, changed_at_ms))
    evidence = tuple(item(number, section, text, at_ms) for number, (section, text, at_ms) in enumerate(entries, 1))
    return IncidentReport(
        alert="a", at_ms=9000, since_ms=5000, finding=HEADLINE, evidence=evidence, is_fully_redacted=True
    )


def texts(parts):
    return [part.text for part in parts]


async def test_selected_lines_come_first_and_verbatim_and_at_most_two_sentences_follow():
    writer = FakeWriter(
        "[2] db reports that vault 99 is sealed.",
        "[2] db reports that vault 7 is sealed.",
        '[3] Revision 2 changed env.MODE to "draft".',
        '[3] It was "live" before.',
    )
    progress = []

    account = await Accounts(writer, tuple).write(report(SEALED, changed_at_ms=4000), progress.append)

    assert [(texts(step.lines), len(step.sentences)) for step in progress] == [([SEALED], count) for count in range(3)]
    assert account.text == (
        f'[2: {SEALED}] db reports that vault 7 is sealed. [2] Revision 2 changed env.MODE to "draft". [3: {CHANGE}]'
    )
    assert account.note == "omitted 1 sentence not supported by the evidence"
    assert "2027" not in writer.asked[0].question
    assert "orca logs" not in writer.asked[0].question


@pytest.mark.parametrize(
    "line",
    [
        "web logged: 2027-01-05 10:11:12 DepotError: the shelf is unavailable",
        "db logged: FATAL: shelf unavailable",
        'web logged: 10.0.0.1 - - "GET /vault HTTP/1.1" 500 12',
        "web logged: ERROR: the operator must wipe the disk",
    ],
)
async def test_model_is_not_asked_if_the_log_has_nothing_beyond_the_headline(line):
    writer = FakeWriter()
    account = await Accounts(writer, tuple).write(report(line))
    assert (account.has_nothing_to_add, account.text) == (True, "")
    assert writer.offered == writer.asked == []


@pytest.mark.parametrize("written", ["nothing", "[2] web reports that the shelf is unavailable.", "[1] Requests fail."])
async def test_sentence_that_repeats_the_headline_or_the_impact_is_dropped(written):
    account = await Accounts(FakeWriter(written), tuple).write(report(changed_at_ms=4000))
    assert (account.has_nothing_to_add, account.sentences) == (True, ())


@pytest.mark.parametrize(("other", "own"), [("possible", "likely"), ("unrelated", "possible")])
async def test_only_the_best_supported_changes_reach_the_model(other, own):
    theme = item(1, "changes", "revision 2 of web changed env.THEME", support=ChangeSupport(other))
    mode = item(2, "changes", CHANGE, support=ChangeSupport(own))
    writer = FakeWriter()
    await Accounts(writer, tuple).write(replace(report(), evidence=(theme, mode)))
    assert writer.asked[0].items == ((2, CHANGE),)


async def test_change_that_the_model_misworded_is_shown_in_the_words_of_the_report():
    account = await Accounts(FakeWriter("[2] Revision 2 deleted the vault."), tuple).write(report(changed_at_ms=4000))
    assert texts(account.sentences) == [CHANGE]
    assert "vault" not in account.text


async def test_change_after_the_start_of_the_alert_is_not_offered_as_a_cause():
    writer = FakeWriter()
    await Accounts(writer, tuple).write(report(SEALED, changed_at_ms=6000))
    assert "MODE" not in writer.asked[0].question


async def test_error_that_both_a_client_and_its_server_log_is_shown_once():
    account = await Accounts(FakeWriter(), tuple).write(report(SEALED, "web logged: VaultError: vault 7 is sealed"))
    assert texts(account.lines) == [SEALED]


def test_noisy_service_does_not_crowd_out_its_dependency():
    noise = [f"web logged: ERROR {word} is jammed" for word in ("printer", "scanner", "plotter")]
    assert texts(candidates_of(report(*noise, SEALED), 2)) == [noise[0], SEALED]


def test_error_that_starts_with_a_verb_is_not_taken_for_an_instruction():
    error = "web logged: Uncaught Error: Call to undefined function pay()"
    assert texts(candidates_of(report(error), 10)) == [error]


@pytest.mark.parametrize(
    ("response", "numbers"),
    [
        ("[3][2]", [3, 2]),
        ("[3], [2]", [3, 2]),
        ("These help:\n- [3] process [2] waits", [3]),
        ("<think>\n[2]\n</think>[3, 99]", [3]),
        ("Nothing.", []),
    ],
)
def test_selection_is_read_even_if_the_endpoint_ignores_the_grammar(response, numbers):
    candidates = report(SEALED, SEALED).evidence[1:]
    assert [item.number for item in cited_in(response, candidates)] == numbers


async def test_local_model_selects_only_serious_lines_and_rates_each_once(nursery):
    model = FakeModel()
    model.reason = ""
    model.ratings = {"jammed": 1.0, "sealed": 3.0}
    completions = BackgroundCompletions(model)
    nursery.start_soon(completions.run)
    jammed, routine, sealed = report("web logged: printer jammed", "db logged: checkpoint done", SEALED).evidence[1:]
    writer = LocalWriter(model, completions)

    assert await writer.select(HEADLINE, [jammed, routine, sealed]) == [sealed, jammed]
    assert await writer.select(HEADLINE, [routine]) == []
    assert len(model.asked) == 4, "three lines and the reference"


async def test_account_is_reused_until_a_figure_in_it_is_out_of_date():
    writer = FakeWriter("[2][1] The vault is sealed, and 50% of requests fail.")
    accounts = Accounts(writer, tuple)
    await accounts.write(report(SEALED))

    later_line = SEALED.replace("10:11:12", "10:12:00")
    later = await accounts.write(report(later_line))
    assert (texts(later.lines), len(later.sentences)) == ([later_line], 1)
    assert (len(writer.offered), len(writer.asked)) == (1, 1)

    worse = await accounts.write(report(SEALED, impact="90% of requests fail."))
    assert "50%" not in worse.text
    assert (len(writer.offered), len(writer.asked)) == (1, 2)


async def test_model_that_fails_midway_keeps_only_its_complete_sentences():
    class Failing(FakeWriter):
        async def write(self, prompt, on_text):
            on_text("[2] The vault is sealed.\n[3] Revision 2 changed")
            raise NotAvailableError("the model process exited")

    account = await Accounts(Failing(), tuple).write(report(SEALED, changed_at_ms=4000))
    assert texts(account.sentences) == ["The vault is sealed."]
    assert (account.note, account.has_nothing_to_add) == ("the model process exited", False)


async def test_there_is_no_account_without_a_model():
    writer = FakeWriter()
    writer.name = ""
    assert await Accounts(writer, tuple).write(report(SEALED)) is None
    assert await Accounts(None, tuple).write(report(SEALED)) is None


async def test_endpoint_gets_no_program_text_that_may_contain_secrets():
    writer = FakeWriter()
    writer.is_external = True
    account = await Accounts(writer, tuple).write(replace(report(SEALED), is_fully_redacted=False))
    assert writer.offered == writer.asked == []
    assert "sent nothing" in account.note


@pytest.mark.parametrize("example", ACCOUNT_EXAMPLES)
def test_example_passes_the_check(example):
    headline, *evidence = example.question.split("\n")
    items = {int(line[1]): line[4:] for line in evidence}
    checked = check_account(example.response, items, (), headline)
    assert len(checked.sentences) == len(example.response.split("\n"))
