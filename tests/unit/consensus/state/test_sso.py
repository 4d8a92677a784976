"""Single sign-on in the state: what rules grant, and what ends when they change."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import CreateApiToken, CreateWebhook, PutDataKey, RevokeApiToken
from consensus.state.commands.sso import PutSso, PutSsoRule, RemoveSso, RemoveSsoRule, RevokeSsoUser, SignIn
from consensus.state.handlers.access import sso, tokens
from consensus.state.queries.access.sso_access import access_for
from consensus.state.queries.ingress.approvals import is_unlimited
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.access.sso import SsoRule, SsoSettings
from orca.model.secrets.references import SSO_CLIENT_SECRET
from orca.model.spec.service import RouteSpec
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.state.command_builders import admit, done, refused

SETTINGS = SsoSettings(issuer="https://id.test", client_id="orca", session_ttl_s=60)
PROVIDER = {"settings": SETTINGS, "key_version": 1, "ciphertext": bytes(40)}
WEBHOOK = {
    "project": "shop",
    "projects": ("shop",),
    "repository": "https://git.test/shop",
    "branch": "main",
    "domain": "shop.test",
    "secret": SSO_CLIENT_SECRET,
    "actor": "sso:dev",
}


def rule(group, role, *projects):
    return SsoRule(principal=f"group:{group}", role=ApiRole(role), projects=projects)


def attempt(cluster, user, *groups):
    session = {"token": f"session{cluster.index}", "secret_hash": bytes(32)}
    return session | {"issuer": SETTINGS.issuer, "user": user, "principals": tuple(f"group:{name}" for name in groups)}


def sign_in(cluster, user, *groups):
    fields = attempt(cluster, user, *groups)
    done(cluster, SignIn, **fields)
    return fields["token"]


@pytest.fixture
def cluster():
    made = Cluster()
    admit(made, "n-1")
    made.state.schema = 5
    done(made, PutDataKey, version=1, wrapped={"n-1": b"w"})
    done(made, PutSso, **PROVIDER)
    for words in ("ops admin", "staff viewer", "shop deployer shop", "blog deployer blog", "bank viewer bank"):
        done(made, PutSsoRule, rule=rule(*words.split()))
    return made


@pytest.mark.parametrize(
    ("groups", "access"),
    [
        ("", None),
        ("Ops other", None),
        ("staff shop", (ApiRole.DEPLOYER, ("shop",))),
        ("bank shop", (ApiRole.DEPLOYER, ("shop",))),
        ("shop blog", (ApiRole.DEPLOYER, ("blog", "shop"))),
        ("bank staff", (ApiRole.VIEWER, ())),
        ("shop ops", (ApiRole.ADMIN, ())),
    ],
)
def test_role_covers_only_the_projects_for_which_a_rule_grants_it(cluster, groups, access):
    assert access_for(cluster.state, [f"group:{name}" for name in groups.split()]) == access


def test_invalid_changes_are_rejected(cluster):
    refused(cluster, "invalid_request", PutSsoRule, rule=rule("ops", "admin", "shop"))
    refused(cluster, "invalid_request", PutSso, **PROVIDER | {"settings": replace(SETTINGS, session_ttl_s=0)})
    refused(cluster, "forbidden", SignIn, **attempt(cluster, "dev", "other"))
    refused(cluster, "forbidden", SignIn, **attempt(cluster, "dev", "ops") | {"issuer": "https://former.test"})


@pytest.mark.parametrize(
    ("kind", "fields", "keeps_session", "keeps_webhook"),
    [
        (PutSso, PROVIDER, True, True),
        (RemoveSsoRule, {"principal": "group:blog"}, True, True),
        (PutSsoRule, {"rule": rule("shop", "deployer", "shop", "blog")}, False, True),
        (PutSsoRule, {"rule": rule("shop", "deployer", "blog")}, False, False),
        (PutSsoRule, {"rule": rule("shop", "viewer")}, False, False),
        (RemoveSsoRule, {"principal": "group:shop"}, False, False),
        (RevokeSsoUser, {"user": "dev"}, False, False),
        (PutSso, PROVIDER | {"settings": replace(SETTINGS, issuer="https://other.test")}, False, False),
    ],
)
def test_change_ends_only_the_access_that_it_affects(cluster, kind, fields, keeps_session, keeps_webhook):
    session = sign_in(cluster, "dev", "shop")
    done(cluster, CreateWebhook, webhook="hook", **WEBHOOK)
    done(cluster, kind, **fields)

    assert (session in cluster.state.api_tokens) == keeps_session
    assert cluster.state.webhooks["hook"].is_disabled != keeps_webhook
    if not keeps_webhook:
        refused(cluster, "forbidden", CreateWebhook, webhook="late", **WEBHOOK)


def test_webhooks_and_approvals_outlast_signing_out_but_not_a_demotion(cluster):
    session = sign_in(cluster, "dev", "ops")
    done(cluster, CreateWebhook, webhook="hook", **WEBHOOK)
    done(cluster, RevokeApiToken, token=session)
    as_admin = sign_in(cluster, "dev", "ops")
    assert (cluster.state.webhooks["hook"].is_disabled, is_unlimited(cluster.state, "sso:dev")) == (False, True)

    sign_in(cluster, "dev", "staff")
    assert (cluster.state.webhooks["hook"].is_disabled, is_unlimited(cluster.state, "sso:dev")) == (True, False)
    assert as_admin not in cluster.state.api_tokens


@pytest.mark.parametrize("actor", ["sso:dev", "sso:demoted", "sso:revoked"])
def test_limited_user_cannot_take_another_projects_domain_or_approve_anything(cluster, actor):
    sign_in(cluster, "dev", "shop")
    sign_in(cluster, "demoted", "staff")
    routes = (RouteSpec(domain="bank.test"),)
    assert not cluster.put(make_spec(project="bank", routes=routes)).error

    assert cluster.put(make_spec(project="shop", routes=routes), actor=actor).error == "forbidden"
    assert not is_unlimited(cluster.state, actor)


def test_sessions_displace_neither_tokens_nor_other_users_and_expired_ones_are_removed(cluster, monkeypatch):
    monkeypatch.setattr(tokens, "TOKENS_MAX", 1)
    monkeypatch.setattr(sso, "USERS_MAX", 2)
    other = sign_in(cluster, "other", "ops")
    own = [sign_in(cluster, "dev", "shop") for _ in range(sso.SESSIONS_PER_USER_MAX + 2)]
    done(cluster, CreateApiToken, token="ci", name="ci", secret_hash=bytes(32), role=ApiRole.VIEWER)
    assert list(cluster.state.api_tokens) == [other, *own[2:], "ci"]
    refused(cluster, "conflict", SignIn, **attempt(cluster, "third", "ops"))

    cluster.at_ms += 60_000
    third = sign_in(cluster, "third", "ops")
    assert (list(cluster.state.api_tokens), list(cluster.state.sso_users)) == (["ci", third], ["dev", "third"])


def test_state_survives_a_snapshot_and_turning_off_leaves_only_the_rules(cluster):
    sign_in(cluster, "dev", "shop")
    assert decode_snapshot(encode_snapshot(cluster.state)) == cluster.state

    done(cluster, RemoveSso)
    assert (cluster.state.api_tokens, cluster.state.secrets, len(cluster.state.sso_rules)) == ({}, {}, 5)
