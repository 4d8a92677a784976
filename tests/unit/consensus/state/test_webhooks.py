"""Webhooks have a secret for as long as they are there, and remember what was deployed last."""

from typing import Any

import msgspec
import pytest

from consensus.state.commands import (
    CreateApiToken,
    CreateWebhook,
    DeleteSecrets,
    EncryptedEntry,
    PutDataKey,
    PutSecrets,
    RemoveWebhook,
    RevokeApiToken,
    SettleWebhook,
)
from consensus.state.commands.credentials import EnableWebhook
from consensus.state.queries.access.webhook_access import has_lost_access
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import NodeId, ProjectName, SecretId, WebhookId
from tests.support.consensus.desired_state import Cluster
from tests.support.consensus.state.command_builders import admit, done, refused

HOOK = WebhookId("h1")
SECRET, CREDENTIALS = SecretId("shop/webhook.h1"), SecretId("shop/git")
FIELDS: dict[str, Any] = {
    "webhook": HOOK,
    "project": ProjectName("shop"),
    "repository": "https://git.example/shop",
    "branch": "main",
    "domain": "example.com",
    "secret": SECRET,
}


def with_secrets() -> Cluster:
    cluster = Cluster()
    admit(cluster)
    done(cluster, PutDataKey, version=1, wrapped={NodeId("n-1"): b"w"})
    sealed = tuple(EncryptedEntry(secret=one, key_version=1, ciphertext=bytes(40)) for one in (SECRET, CREDENTIALS))
    done(cluster, PutSecrets, entries=sealed)
    return cluster


def test_webhook_requires_and_retains_its_secrets() -> None:
    cluster = with_secrets()
    refused(cluster, "not_found", CreateWebhook, **{**FIELDS, "secret": SecretId("shop/other")})
    done(cluster, CreateWebhook, **FIELDS, credentials=CREDENTIALS)
    refused(cluster, "conflict", CreateWebhook, **FIELDS)
    for secret in (SECRET, CREDENTIALS):
        assert "webhook h1" in refused(cluster, "conflict", DeleteSecrets, secrets=(secret,))
    done(cluster, RemoveWebhook, webhook=HOOK)
    done(cluster, DeleteSecrets, secrets=(SECRET, CREDENTIALS))
    refused(cluster, "not_found", RemoveWebhook, webhook=HOOK)


def test_webhook_records_its_last_deploy() -> None:
    cluster = with_secrets()
    refused(cluster, "not_found", SettleWebhook, webhook=HOOK, commit="abc")
    done(cluster, CreateWebhook, **FIELDS)
    done(cluster, SettleWebhook, webhook=HOOK, commit="abc")
    assert cluster.state.webhooks[HOOK].commit == "abc"


@pytest.mark.parametrize("schema", [6, 7])
def test_outcomes_are_recorded_from_schema_7(schema):
    cluster = with_secrets()
    cluster.state.nodes["n-1"] = msgspec.structs.replace(cluster.state.nodes["n-1"], schema=schema)
    cluster.state.schema = schema
    done(cluster, CreateWebhook, **FIELDS)
    done(cluster, SettleWebhook, webhook=HOOK, commit="good")
    polled = {**FIELDS, "webhook": "h2", "domain": "", "poll_s": 60}
    failure = {"webhook": HOOK, "commit": "bad", "error": "it crashes", "warnings": ("careful",)}
    if schema == 6:
        assert cluster.state.webhooks[HOOK].head == ""
        return

    done(cluster, CreateWebhook, **polled)
    done(cluster, SettleWebhook, **failure)
    done(cluster, SettleWebhook, webhook=HOOK, commit="", error="down")
    hook = cluster.state.webhooks[HOOK]
    assert (hook.commit, hook.head, hook.error, hook.fetch_error) == ("good", "bad", "it crashes", "down")
    assert hook.warnings == ("careful",)
    refused(cluster, "invalid_request", SettleWebhook, webhook=HOOK, commit="bad", warnings=("many",) * 21)


@pytest.mark.parametrize("schema", [1, 2])
def test_revoking_a_token_disables_only_its_webhooks_and_only_from_schema_2(schema):
    cluster = with_secrets()
    cluster.state.schema = 1
    done(cluster, CreateApiToken, token="t1", name="ci", secret_hash=bytes(32), role=ApiRole.DEPLOYER)
    done(cluster, CreateWebhook, **FIELDS, actor="token:ci")
    done(cluster, CreateWebhook, **{**FIELDS, "webhook": "h2"}, actor="token:ci2")
    cluster.state.nodes["n-1"] = msgspec.structs.replace(cluster.state.nodes["n-1"], schema=schema)
    cluster.state.schema = schema
    done(cluster, RevokeApiToken, token="t1")
    assert [one.is_disabled for one in cluster.state.webhooks.values()] == [schema == 2, False]
    if schema == 2:
        refused(cluster, "forbidden", CreateWebhook, **{**FIELDS, "webhook": "h3"}, actor="token:ci")


def test_webhook_ends_when_its_token_expires_and_no_namesake_revives_it():
    cluster = with_secrets()
    token = {"name": "ci", "secret_hash": bytes(32), "role": ApiRole.DEPLOYER}
    expires_at_ms = cluster.at_ms + 60_000
    done(cluster, CreateApiToken, token="t1", expires_at_ms=expires_at_ms, **token)
    done(cluster, CreateWebhook, **FIELDS, actor="token:ci")

    def has_ended():
        return has_lost_access(cluster.state, cluster.state.webhooks[HOOK], cluster.at_ms)

    assert not has_ended()
    refused(cluster, "conflict", EnableWebhook, webhook=HOOK)
    cluster.at_ms = expires_at_ms
    assert has_ended()

    cluster.at_ms += 8 * 86_400_000
    done(cluster, CreateApiToken, token="t2", **token)
    assert has_ended()
    done(cluster, EnableWebhook, webhook=HOOK, actor="token:ci")
    assert not has_ended()
