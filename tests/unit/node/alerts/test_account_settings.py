"""Accounts leave the node only if the configuration says so."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.alerts.notifier_data_access import NodeAdapter
from node.alerts.setup import _accounts
from orca.config import AiSection, SummarySection
from orca.errors import NotAvailableError
from orca.model.alert import AlertProse
from orca.model.incident_evidence import CitedSentence
from simulations.bench.summaries.unfamiliar_logs import alert_with_log

ENDPOINT = SummarySection(url="http://127.0.0.1:1/v1", model="large")
SENTENCE = CitedSentence(text="web restarted.", evidence=())
ACCOUNT = AlertProse(model="large", text=SENTENCE.text, sentences=(SENTENCE,))


@pytest.mark.parametrize(
    ("config", "model"),
    [(AiSection(), "local"), (AiSection(prose=ENDPOINT), "large"), (AiSection(enabled=False, prose=ENDPOINT), "")],
)
def test_endpoint_replaces_the_local_model_unless_ai_is_off(config, model):
    assert _accounts(config, SimpleNamespace(name="local"), None).model == model


def no_data_key(service):
    raise NotAvailableError("no data key here")


@pytest.mark.parametrize(
    ("notify", "readable_by", "sent"),
    [(ENDPOINT.notify, lambda _: (), None), (True, lambda _: (), ACCOUNT), (True, no_data_key, None)],
)
async def test_notification_has_the_account_only_on_request_and_if_it_can_be_redacted(notify, readable_by, sent):
    async def causes(caller, query):
        return SimpleNamespace(alert=replace(alert_with_log(["ERROR x"]), prose=ACCOUNT if query.prose else None))

    details, secrets = SimpleNamespace(causes=causes), SimpleNamespace(readable_by=readable_by)
    adapter = NodeAdapter(
        None, None, None, None, None, details, secrets, None, None, sends_accounts=notify, announcements=tuple
    )
    assert (await adapter.examine("crash-loop:default/web")).prose == sent
