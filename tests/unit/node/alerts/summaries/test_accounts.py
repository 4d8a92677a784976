"""Accounts are checked as they arrive, whichever model writes them."""

from msgspec.structs import replace

from node.alerts.summaries.account_prompt import EXAMPLES, prompt_of
from node.alerts.summaries.accounts import Accounts
from node.alerts.summaries.fact_check import check_account
from orca.errors import NotAvailableError
from simulations.bench.incidents import Incident
from simulations.bench.summaries.account_cases import report_of, unseen_incidents
from tests.support.node.api.fake_model import FakeWriter

LOG = ("2027-01-05 10:11:12 ERROR depot 7 is sealed", "ERROR: the operator must wipe the disk")
REPORT = report_of(Incident(name="", rule="crash-loop", cause="", exit_code=1, output=LOG))
(SEALED,) = (one for one in REPORT.evidence if "sealed" in one.text)
LINES = ("[1] web keeps restarting.", "[1] It restarted 99 times.", f"[{SEALED.number}] Its depot 7 is sealed.")


async def test_each_supported_sentence_is_passed_on_with_its_evidence_and_the_account_is_cached():
    writer, seen = FakeWriter(*LINES, "unknown"), []
    accounts = Accounts(writer, tuple)
    account = await accounts.write(REPORT, seen.append)
    assert [len(one.sentences) for one in seen] == [1, 2]
    assert account.sentences[1].evidence == (SEALED,)
    assert f"Its depot 7 is sealed. [{SEALED.number}: web logged: ERROR depot 7 is sealed]" in account.text
    assert account.is_cause_unknown
    assert account.note == "omitted 1 sentence not supported by the evidence"
    assert await accounts.write(REPORT) == account
    assert len(writer.asked) == 1


async def test_model_that_fails_midway_keeps_only_its_complete_sentences():
    class Failing(FakeWriter):
        async def write(self, prompt, on_text):
            on_text("[1] web keeps restarting.\n[1] web is no")
            raise NotAvailableError("the model process exited")

    account = await Accounts(Failing(), tuple).write(REPORT)
    assert [one.text for one in account.sentences] == ["web keeps restarting."]
    assert account.note == "the model process exited"


async def test_there_is_no_account_without_a_model():
    writer = FakeWriter()
    writer.name = ""
    assert [await Accounts(one, tuple).write(REPORT) for one in (None, writer)] == [None, None]


async def test_endpoint_gets_no_program_text_that_may_contain_secrets():
    writer = FakeWriter()
    writer.is_external = True
    await Accounts(writer, tuple).write(replace(REPORT, is_fully_redacted=False))
    assert "restarted" in writer.asked[0].evidence
    assert "depot" not in writer.asked[0].evidence


def test_short_prompt_has_the_symptom_and_the_best_line_but_no_timestamp_or_instruction():
    assert [number for number, _ in prompt_of(REPORT.evidence, 100).items] == [1, SEALED.number]
    whole = prompt_of(REPORT.evidence, 5000).evidence
    assert "2027" not in whole
    assert "wipe" not in whole


def test_error_that_starts_with_a_verb_is_not_taken_for_an_instruction():
    error = "Uncaught Error: Call to undefined function pay()"
    report = report_of(Incident(name="", rule="crash-loop", cause="", exit_code=1, output=(error,)))
    assert error in prompt_of(report.evidence, 500).evidence


def test_examples_pass_the_check():
    for evidence, account in EXAMPLES:
        items = {int(line[1]): line[4:] for line in evidence.split("\n")}
        assert not check_account(account, items, ()).dropped


def test_evaluation_has_thirty_different_incidents():
    assert len({one.name for one in unseen_incidents()}) == 30
