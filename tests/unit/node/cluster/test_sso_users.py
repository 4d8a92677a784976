"""Who is the same person, what they own, and what a change ends. The state is real, and the provider is not."""

import hashlib
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import wait_all_tasks_blocked

from consensus.state.commands import (
    CreateApiToken,
    CreateWebhook,
    PutDataKey,
    RaiseSchema,
    RedeemJoinToken,
    RevokeApiToken,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.credentials import EnableWebhook
from consensus.state.commands.sso import PutSso, PutSsoRule, RemoveSso, RemoveSsoRule, RevokeSsoUser
from consensus.state.queries.ingress.approvals import is_unlimited
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.cluster.sso import provider
from node.cluster.sso.identity import identity_of
from node.cluster.sso.operations import CONCURRENT_PER_ADDRESS_MAX, SingleSignOn
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, ForbiddenError, InvalidRequestError, NotFoundError, RateLimitedError
from orca.model.access.roles_and_ca_states import ApiRole, Author
from orca.model.access.sso import CLI_REDIRECT_URI, SsoSettingsRequest
from tests.support.consensus.desired_state import Cluster
from tests.support.consensus.state.command_builders import admit, done, make_join_token, redemption, refused
from tests.unit.consensus.state.test_sso import PROVIDER, SETTINGS, WEBHOOK, rule

OLD = "old@example.com"
NEW = "new@example.com"
TOKEN = {"secret_hash": bytes(32), "role": ApiRole.ADMIN}


class Site(Cluster):
    """A cluster whose group `ops` are admins. It is also the log, reader and vault of `sso`."""

    def __init__(self, schema=SCHEMA):
        super().__init__()
        admit(self, "n-1")
        done(self, PutDataKey, version=1, wrapped={"n-1": b"w"})
        self.state.schema = schema
        done(self, PutSso, **PROVIDER)
        done(self, PutSsoRule, rule=rule("ops", "admin"))

        clock = SimpleNamespace(now=lambda: 0.0, wall=lambda: self.at_ms)
        ids = SimpleNamespace(fresh=lambda: f"request{self.index}")
        self.sso = SingleSignOn(Proposer(self, clock, ids), self, self, self.read_secret)

    async def propose(self, command):
        if self.state.schema == 5:  # its releases recorded no subjects
            command = replace(command, subject="")
        return self.apply(command)

    async def catch_up(self):
        pass

    def observation(self):
        return SimpleNamespace(at_ms=self.at_ms)

    def seal(self, _secret, value):
        return 1, value

    async def read_secret(self, secret):
        return self.state.secrets[secret].ciphertext

    def new_stamp(self):
        return self.sso.proposer.stamp(Author(actor="user:root", origin="local"))

    async def sign_in(self, subject, email, **claims):
        claims = {"sub": subject, "email": email, "email_verified": True, "groups": ["ops"], **claims}
        reply = await self.sso.open_session(self.state.settings.sso, identity_of(claims, {}, "groups"), "local")
        return reply.actor

    async def revoke(self, user, *, ends_all=False, is_dry_run=False):
        return await self.sso.revoke(user, self.new_stamp(), ends_all=ends_all, is_dry_run=is_dry_run)

    def add_token(self, name, actor):
        done(self, CreateApiToken, token=name, name=name, actor=actor, **TOKEN)

    def add_webhook(self, name, actor):
        done(self, CreateWebhook, webhook=name, **WEBHOOK | {"actor": actor})


def names(credentials):
    return sorted("session" if credential.kind.value == "session" else credential.name for credential in credentials)


@pytest.mark.parametrize("name", [OLD, NEW])
async def test_renamed_user_is_one_person(name):
    site = Site()
    old_actor = await site.sign_in("1", OLD)
    site.add_webhook("hook", old_actor)
    assert await site.sign_in("1", NEW) == f"sso:{NEW}"
    site.add_token("in-flight", old_actor)
    assert is_unlimited(site.state, old_actor), "what they approved stays approved"

    reply = await site.revoke(name)
    assert (names(reply.ended), names(reply.remaining)) == (["hook", "session", "session"], ["in-flight"])


async def test_user_cannot_shed_a_token_by_many_renames():
    site = Site()
    site.add_token("ci", await site.sign_in("1", OLD))
    for number in range(15):
        await site.sign_in("1", f"{number}@example.com")

    await site.revoke("14@example.com", ends_all=True)
    assert not site.state.api_tokens


async def test_two_subjects_with_one_address_are_two_people():
    site = Site()
    site.add_webhook("hook", await site.sign_in("1", OLD))
    with pytest.raises(ForbiddenError):
        await site.sign_in("3", OLD, groups=[])
    actor = await site.sign_in("2", OLD)
    site.add_token("ci", actor)

    first, second = site.sso.describe().users
    assert actor == await site.sign_in("2", OLD) == f"sso:{OLD}~{second.id}"
    with pytest.raises(ConflictError, match=f"{first.id}.*{second.id}"):
        await site.revoke(OLD)
    assert names((await site.revoke(first.id, ends_all=True)).ended) == ["hook", "session"]


async def test_same_subject_of_another_issuer_inherits_nothing():
    site = Site()
    site.add_token("ci", await site.sign_in("1", OLD))
    done(site, PutSso, **PROVIDER | {"settings": replace(SETTINGS, issuer="https://other.test")})

    actor = await site.sign_in("1", OLD)
    assert names((await site.revoke(actor.removeprefix("sso:"), ends_all=True)).ended) == ["session"]


@pytest.mark.parametrize(
    ("kind", "fields"), [(RevokeSsoUser, {"user": OLD}), (RemoveSsoRule, {"principal": "group:ops"})]
)
async def test_all_that_goes_back_to_a_former_user_can_be_ended(kind, fields):
    site = Site()
    site.add_token("first", await site.sign_in("1", OLD))
    site.add_token("second", "token:first")
    site.add_webhook("hook", "token:second")
    make_join_token(site, "t1", actor="token:second", uses=2)
    done(site, RedeemJoinToken, **redemption("laptop"))

    reply = await site.sso.change(kind(**site.new_stamp(), **fields))
    assert names(reply.remaining) == ["first", "hook", "laptop", "second", "t1"]

    done(site, RevokeApiToken, token="first")
    site.add_token("first", "user:root")
    snapshot = encode_snapshot(site.state)
    plan = await site.revoke(OLD, ends_all=True, is_dry_run=True)
    assert site.state == decode_snapshot(snapshot)

    reply = await site.revoke(reply.former_users[0].id, ends_all=True)
    assert (reply.ended, reply.remaining) == (plan.ended, plan.remaining)
    assert (names(reply.ended), names(reply.remaining)) == (["hook", "second", "t1"], ["laptop"])
    assert (list(site.state.api_tokens), site.state.join_tokens, reply.former_users) == (["first"], {}, ())

    for actor in (f"sso:{OLD}", "token:second"):
        refused(site, "forbidden", CreateApiToken, token="late", name="late", actor=actor, **TOKEN)
        refused(site, "forbidden", EnableWebhook, webhook="hook", actor=actor)


async def test_demoted_admins_tokens_are_listed_and_a_user_without_any_is_forgotten():
    site = Site()
    site.add_token("ci", await site.sign_in("1", OLD))
    await site.sign_in("2", NEW)
    reply = await site.sso.change(PutSsoRule(**site.new_stamp(), rule=rule("ops", "viewer")))
    assert names(reply.remaining) == ["ci"]

    done(site, RemoveSso)
    with pytest.raises(NotFoundError):
        await site.revoke(NEW, is_dry_run=True)


@pytest.mark.parametrize(
    ("email", "is_verified", "subjects"), [(OLD, True, ["1"]), (NEW, False, ["1"]), (NEW, True, ["1", ""])]
)
async def test_user_of_schema_5_gets_a_subject_if_their_name_identifies_them(email, is_verified, subjects):
    site = Site(schema=5)
    site.add_webhook("hook", await site.sign_in("1", OLD, email_verified=is_verified))
    done(site, RaiseSchema, to=6)
    await site.sign_in("1", email, email_verified=is_verified)

    reply = site.sso.describe()
    assert [user.subject for user in reply.users] == subjects
    assert sum(user.sessions for user in reply.users) == 2
    assert [credential.user for credential in reply.credentials] == [reply.users[-1].name]


async def test_subject_that_cannot_be_stored_is_hashed():
    site = Site()
    await site.sign_in("x" * 300, OLD)
    assert site.state.sso_users[OLD].subject == hashlib.sha256(b"x" * 300).hexdigest()


@pytest.mark.parametrize("issuer", [SETTINGS.issuer, "https://other.test"])
async def test_secret_is_kept_only_for_its_issuer(monkeypatch, issuer):
    async def discover(settings):
        return settings

    monkeypatch.setattr(provider, "discover", discover)
    site = Site()
    request = SsoSettingsRequest(settings=replace(SETTINGS, issuer=issuer), client_secret="", keeps_secret=True)
    with nullcontext() if issuer == SETTINGS.issuer else pytest.raises(InvalidRequestError):
        await site.sso.configure(request, site.new_stamp())
    assert site.state.settings.sso == SETTINGS


async def test_dashboard_domain_is_a_redirect_uri_and_one_network_cannot_take_every_slot(monkeypatch):
    async def authorization_url(attempt):
        if attempt.redirect_uri == CLI_REDIRECT_URI:
            await trio.sleep_forever()
        return "https://id.test/auth"

    monkeypatch.setattr(provider, "authorization_url", authorization_url)
    site = Site()
    site.state.settings = replace(site.state.settings, dashboard_domain="orca.test")
    uri = "https://orca.test/ui/sso"
    assert site.sso.describe().redirect_uris == (uri, CLI_REDIRECT_URI)

    async with trio.open_nursery() as nursery:
        for host in range(CONCURRENT_PER_ADDRESS_MAX):
            nursery.start_soon(site.sso.begin, CLI_REDIRECT_URI, f"tcp:2001:db8::{host}:1000")
        await wait_all_tasks_blocked()
        with pytest.raises(RateLimitedError):
            await site.sso.begin(uri, "tcp:2001:db8::ff:1000")
        await site.sso.begin(uri, "tcp:192.0.2.1:1000")
        nursery.cancel_scope.cancel()

    await site.sso.begin(uri, "tcp:2001:db8::ff:1000")
