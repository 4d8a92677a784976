"""Which model writes the summaries, and when they leave the cluster."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.alerts.notifier_data_access import NodeAdapter
from node.alerts.setup import _writer
from node.alerts.summaries.summarizer import Summarizer
from orca.config import AiSection, SummarySection
from orca.errors import NotAvailableError
from orca.model.alert import AlertProse
from tests.support.node.diagnosed_alerts import alert_with_log

ENDPOINT = SummarySection(url="http://127.0.0.1:1/v1", model="large")
SUMMARY = AlertProse(model="large", text="The password swordfish is wrong.")


@pytest.mark.parametrize(
    ("config", "model"),
    [(AiSection(), "local"), (AiSection(prose=ENDPOINT), "large"), (AiSection(enabled=False, prose=ENDPOINT), "")],
)
def test_endpoint_replaces_the_local_model_unless_ai_is_off(config, model):
    assert Summarizer(_writer(config, SimpleNamespace(name="local"))).model == model


async def follow_up(*, notify, readable_by=lambda _: ("swordfish",)):
    """Return the summary that a channel of the project `default` gets."""

    async def causes(caller, query):
        assert caller.projects == ("default",)
        return SimpleNamespace(alert=replace(alert_with_log(["ERROR x"]), prose=SUMMARY))

    details = SimpleNamespace(causes=causes, queries=SimpleNamespace(summarizer=SimpleNamespace(model="large")))
    secrets = SimpleNamespace(readable_by=readable_by)
    adapter = NodeAdapter(
        None, None, None, None, None, details, secrets, None, None, sends_summaries=notify, announcements=tuple
    )
    channel = SimpleNamespace(project="default")
    alert = await adapter.examine("crash-loop:default/web", channel)
    return alert and alert.prose and alert.prose.text


async def test_summary_follows_a_notification_only_on_request():
    assert await follow_up(notify=ENDPOINT.notify) is None
    assert await follow_up(notify=True) == "The password [redacted] is wrong."


async def test_summary_is_not_sent_if_it_cannot_be_redacted():
    def no_data_key(service):
        raise NotAvailableError("no data key here")

    assert await follow_up(notify=True, readable_by=no_data_key) is None
