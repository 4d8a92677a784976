"""When a summary is written, and who gets it."""

import pytest
import trio
from msgspec.structs import replace

from node.alerts.summaries.alert_facts import overview_of
from node.alerts.summaries.summarizer import QUEUED_MAX, RETRY_S, Summarizer, note_of
from orca.errors import NotAvailableError
from orca.model.alerts.views import AlertProse
from tests.support.node.api.fake_model import FakeWriter
from tests.support.node.diagnosed_alerts import alert_with_log

SEALED = alert_with_log(["ERROR the vault is sealed"])


def start(nursery):
    summarizer = Summarizer(FakeWriter())
    nursery.start_soon(summarizer.run)
    return summarizer


@pytest.fixture
async def summarizer(nursery):
    return start(nursery)


async def test_alert_does_not_wait_for_its_summary_and_keeps_its_finding(summarizer, autojump_clock):
    summarizer.writer.proceed = trio.Event()
    summarizer.request(note_of(SEALED))
    await trio.sleep(100)
    pending = summarizer.with_summary(SEALED)
    assert (pending.summary.is_pending, pending.prose, pending.headline) == (True, None, SEALED.headline)

    summarizer.writer.proceed.set()
    await summarizer.wait_for(note_of(SEALED))
    written = summarizer.with_summary(SEALED)
    assert (written.prose.model, written.prose.text) == ("large", "Currently, web keeps restarting.")
    assert replace(written, prose=None) == SEALED


async def test_model_gets_no_log_line_so_another_one_needs_no_new_summary(summarizer):
    for alert in (SEALED, alert_with_log(["ERROR the printer is jammed"])):
        assert (await summarizer.wait_for(note_of(alert))).text
    (prompt,) = summarizer.writer.asked
    assert "vault" not in prompt


async def test_summary_of_an_incident_in_two_projects_is_not_given_to_a_caller_who_sees_one(summarizer):
    assert "bank/api" in (await summarizer.wait_for(note_of(replace(SEALED, affected=("bank/api",))))).text
    assert summarizer.with_summary(SEALED).prose is None


async def test_failure_is_reported_and_retried_after_a_pause(summarizer, autojump_clock):
    summarizer.writer.error = NotAvailableError("not enough memory")
    assert (await summarizer.wait_for(note_of(SEALED))).note == "not enough memory"

    summarizer.writer.error = None
    assert not (await summarizer.wait_for(note_of(SEALED))).text
    await trio.sleep(RETRY_S + 1)
    assert (await summarizer.wait_for(note_of(SEALED))).text


async def test_summary_of_another_node_is_not_written_again(summarizer, nursery):
    other = start(nursery)
    prose = await other.wait_for(note_of(SEALED))
    summarizer.adopt([other.with_summary(SEALED)])
    assert await summarizer.wait_for(note_of(SEALED)) == prose
    assert summarizer.writer.asked == []


async def test_guess_that_an_earlier_release_wrote_is_not_adopted(summarizer):
    summarizer.adopt([replace(SEALED, prose=AlertProse(model="small", text="This means that the disk is full."))])
    assert summarizer.with_summary(SEALED).prose is None


async def test_newest_facts_are_worded_first_and_the_oldest_are_given_up(summarizer):
    notes = [note_of(replace(SEALED, subject=f"web{number}")) for number in range(QUEUED_MAX + 1)]
    for note in notes:
        summarizer.request(note)
    await summarizer.wait_for(notes[1])
    assert summarizer.writer.asked == [note.prompt for note in reversed(notes[1:])]


async def test_overview_names_every_alert_however_many_there_are(summarizer, autojump_clock):
    alerts = [replace(SEALED, subject=f"web{number:02}") for number in range(20)]
    assert summarizer.worded(overview_of(alerts)).is_pending
    await trio.sleep(1)

    overview = summarizer.worded(overview_of(alerts))
    assert (overview.headline, overview.is_pending) == ("20 alerts are firing now.", False)
    assert [alert.subject for alert in alerts if alert.subject not in overview.prose.text] == []


def test_without_a_model_nothing_is_pending():
    summarizer = Summarizer(None)
    summarizer.request(note_of(SEALED))
    assert summarizer.with_summary(SEALED) == SEALED
    assert summarizer.worded(overview_of([SEALED])) == overview_of([SEALED])
