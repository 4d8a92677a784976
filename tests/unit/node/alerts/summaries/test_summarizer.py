"""When a summary is written, and who gets it."""

import pytest
import trio
from msgspec.structs import replace

from node.alerts.summaries.summarizer import RETRY_S, WRITES_MAX, Summarizer, write_summary
from orca.errors import NotAvailableError
from tests.support.node.api.fake_model import FakeWriter
from tests.support.node.diagnosed_alerts import alert_with_log, report_of

SEALED = alert_with_log(["ERROR the vault is sealed after 3 attempts"])


class Node:
    """A summarizer, and the alert as the node would read it now."""

    def __init__(self, nursery):
        self.writer = FakeWriter()
        self.summarizer = Summarizer(self.writer)
        self.alert = SEALED
        self.read_for = []
        nursery.start_soon(self.summarizer.run, self._read)

    async def _read(self, name, projects):
        self.read_for.append((name, projects))
        return self.alert, report_of(self.alert)

    async def summary_of(self, alert, projects=()):
        self.alert = alert
        self.summarizer.request(alert, projects)
        await self.summarizer.wait_for(alert)
        return self.summarizer.with_summary(alert).prose


@pytest.fixture
async def node(nursery):
    return Node(nursery)


async def test_alert_does_not_wait_for_its_summary_and_keeps_its_finding(node, autojump_clock):
    node.writer.proceed = trio.Event()
    node.summarizer.request(SEALED, ("default",))
    await trio.sleep(100)
    pending = node.summarizer.with_summary(SEALED)
    assert (pending.summary.is_pending, pending.prose, pending.headline) == (True, None, SEALED.headline)

    node.writer.proceed.set()
    await node.summarizer.wait_for(SEALED)
    written = node.summarizer.with_summary(SEALED)
    assert (written.prose.model, written.prose.text) == ("large", node.writer.text)
    assert replace(written, prose=None) == SEALED
    assert node.read_for == [(SEALED.id, ("default",))]


async def test_summary_is_written_again_for_another_error_but_not_for_other_numbers(node):
    await node.summary_of(SEALED)
    await node.summary_of(alert_with_log(["ERROR the vault is sealed after 4 attempts"]))
    assert len(node.writer.asked) == 1

    jammed = alert_with_log(["ERROR the printer is jammed"])
    assert node.summarizer.with_summary(jammed).prose is None
    await node.summary_of(jammed)
    assert "jammed" in node.writer.asked[1].text


async def test_finding_that_changes_while_it_is_queued_gets_no_summary_of_the_other_one(node):
    node.summarizer.request(SEALED, ())
    node.alert = alert_with_log(["ERROR the printer is jammed"])
    await node.summarizer.wait_for(SEALED)
    assert node.summarizer.with_summary(SEALED).prose.note == "the finding has changed"
    assert node.summarizer.with_summary(node.alert).prose.text
    assert not node.summarizer.needs_summary(SEALED)


async def test_error_whose_words_keep_changing_does_not_keep_the_model_running(node):
    for letter in "abcdefghij":
        prose = await node.summary_of(alert_with_log([f"ERROR cannot find the word x{letter}"]))
    assert len(node.writer.asked) == WRITES_MAX
    assert (prose.text, prose.note) == ("", "the error keeps changing")


async def test_summary_of_an_incident_in_two_projects_is_not_given_to_a_caller_who_sees_one(node):
    assert (await node.summary_of(replace(SEALED, affected=("bank/api",)))).text
    assert node.summarizer.with_summary(SEALED).prose is None


async def test_failure_is_reported_and_retried_after_a_pause(node, autojump_clock):
    node.writer.error = NotAvailableError("not enough memory")
    assert (await node.summary_of(SEALED)).note == "not enough memory"

    node.writer.error = None
    assert not (await node.summary_of(SEALED)).text
    await trio.sleep(RETRY_S + 1)
    assert (await node.summary_of(SEALED)).text


async def test_summary_of_another_node_is_not_written_again(node, nursery):
    other = Node(nursery)
    prose = await other.summary_of(SEALED)
    node.summarizer.adopt([other.summarizer.with_summary(SEALED)])
    assert await node.summary_of(SEALED) == prose
    assert node.writer.asked == []


def test_without_a_model_nothing_is_pending():
    summarizer = Summarizer(None)
    summarizer.request(SEALED, ())
    assert summarizer.with_summary(SEALED) == SEALED


async def test_endpoint_gets_nothing_that_the_node_could_not_redact():
    writer = FakeWriter()
    writer.is_external = True
    prose = await write_summary(writer, replace(report_of(SEALED), is_fully_redacted=False))
    assert "sent nothing" in prose.note
    assert writer.asked == []
