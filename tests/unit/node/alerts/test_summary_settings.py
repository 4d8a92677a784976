"""Which model writes the summaries, and when they leave the cluster."""

from types import SimpleNamespace

import pytest

from node.alerts.notifications.templates import describe
from node.alerts.notifier_data_access import NodeAdapter
from node.alerts.setup import _writer
from node.alerts.summaries.alert_facts import overview_of
from node.alerts.summaries.summarizer import Summarizer
from orca.config import AiSection, SummarySection
from orca.errors import NotAvailableError
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.diagnosed_alerts import alert_with_log

ENDPOINT = SummarySection(url="http://127.0.0.1:1/v1", model="large")


@pytest.mark.parametrize(
    ("config", "model"),
    [(AiSection(), "local"), (AiSection(prose=ENDPOINT), "large"), (AiSection(enabled=False, prose=ENDPOINT), "")],
)
def test_endpoint_replaces_the_local_model_unless_ai_is_off(config, model):
    assert Summarizer(_writer(config, SimpleNamespace(name="local"))).model == model


def adapter_with(*, notify=True, readable_by=lambda _: ("swordfish",)):
    """Return the notifier's view of a node whose one alert quotes a secret."""

    async def diagnose(_situation):
        return (alert_with_log(["ERROR the password swordfish is wrong"]),)

    queries = SimpleNamespace(diagnoser=SimpleNamespace(diagnose=diagnose), overview=overview_of)
    secrets = SimpleNamespace(readable_by=readable_by)
    return NodeAdapter(None, None, None, FakeControl(), None, queries, secrets, None, None, notify, tuple)


def test_summary_follows_a_notification_unless_that_is_turned_off():
    alerts = [alert_with_log(["ERROR x"])]
    assert adapter_with(notify=SummarySection().notify).overview(alerts).facts == ("web keeps restarting.",)
    assert adapter_with(notify=False).overview(alerts) is None


def no_data_key(_service):
    raise NotAvailableError("no data key here")


@pytest.mark.parametrize("readable_by", [lambda _: ("swordfish",), no_data_key])
async def test_neither_a_notification_nor_its_summary_has_a_secret(readable_by):
    adapter = adapter_with(readable_by=readable_by)
    (alert,) = await adapter.diagnose((), (), "default")

    assert "swordfish" not in "\n".join(describe(alert))
    assert "password" not in str(adapter.overview([alert]))
