"""Reading claims, checking settings, and limiting anonymous sign-ins."""

from types import SimpleNamespace

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from consensus.state.cluster import ClusterState
from consensus.state.records.cluster_settings import ClusterSettings
from node.cluster.sso import provider
from node.cluster.sso.identity import identity_of
from node.cluster.sso.operations import BURST, CONCURRENT_MAX, CONCURRENT_PER_ADDRESS_MAX, SingleSignOn
from node.cluster.sso.validation import checked_principal, checked_settings
from orca.errors import InvalidRequestError, RateLimitedError
from orca.model.access.sso import CLI_REDIRECT_URI, SsoSettings

VERIFIED = {"email": "Dev@Example.com", "email_verified": True}


def settings(issuer="https://id.test", *urls):
    return SsoSettings(issuer=issuer, client_id="orca", dashboard_urls=urls)


@pytest.mark.parametrize(
    ("id_token", "userinfo", "principals"),
    [
        (VERIFIED, {"groups": ["a", "a", 7, {}]}, ["email:dev@example.com", "group:a"]),
        (VERIFIED | {"email_verified": "true"}, {}, ["email:dev@example.com"]),
        (VERIFIED | {"email_verified": "false"}, VERIFIED, []),
        ({"email": "admin@example.com"}, {}, []),
        ({"email": "admin@example.com"}, VERIFIED, ["email:dev@example.com"]),
        (VERIFIED | {"email": "\N{KELVIN SIGN}ey@example.com"}, {}, []),
        ({"groups": "example.com"}, {"groups": ["a"]}, ["group:example.com"]),
    ],
)
def test_principals_are_the_groups_and_a_verified_address(id_token, userinfo, principals):
    assert identity_of({"sub": "1", **id_token}, userinfo, "groups").principals == principals


def test_chosen_username_is_never_the_name_of_another_user():
    claims = {"preferred_username": "dev@example.com"}
    names = {identity_of({"sub": subject, **claims}, {}, "groups").name for subject in "12"}
    assert len(names) == 2
    assert all(name.startswith("dev@example.com~") for name in names)


def test_pasted_urls_get_their_standard_form():
    pasted = settings(
        "https://id.test/a/.well-known/openid-configuration", "https://Orca.test:443/ui#/", "http://[::1]:81/"
    )
    assert checked_settings(pasted) == settings("https://id.test/a", "https://orca.test", "http://[::1]:81")


@pytest.mark.parametrize(
    "url", ["", "id.test", "http://id.test", "https://a@id.test", "https://id.test:x", "https://a b"]
)
def test_url_must_be_well_formed_and_encrypted(url):
    for invalid in (settings(url), settings("https://id.test", url)):
        with pytest.raises(InvalidRequestError):
            checked_settings(invalid)


@pytest.mark.parametrize("text", ["ops", "group:", "group: ops", "email:*@example.com", "dev@example.com"])
def test_rule_that_could_never_match_is_rejected(text):
    with pytest.raises(InvalidRequestError):
        checked_principal(text)


async def test_anonymous_sign_ins_are_limited_in_number_and_per_address(monkeypatch):
    responds = trio.Event()
    monkeypatch.setattr(provider, "authorization_url", lambda _attempt: responds.wait())
    state = ClusterState(settings=ClusterSettings(sso=settings()))
    sso = SingleSignOn(SimpleNamespace(state=state, clock=SimpleNamespace(now=lambda: 0.0)), None, None, None)

    async with trio.open_nursery() as nursery:
        for port in range(CONCURRENT_PER_ADDRESS_MAX):
            nursery.start_soon(sso.begin, CLI_REDIRECT_URI, f"tcp:192.0.2.1:{port}")
        await wait_all_tasks_blocked()
        with pytest.raises(RateLimitedError):
            await sso.begin(CLI_REDIRECT_URI, "tcp:192.0.2.1:1")

        for host in range(CONCURRENT_PER_ADDRESS_MAX, CONCURRENT_MAX):
            nursery.start_soon(sso.begin, CLI_REDIRECT_URI, f"tcp:198.51.100.{host}:1")
        await wait_all_tasks_blocked()
        with pytest.raises(RateLimitedError):
            await sso.begin(CLI_REDIRECT_URI, "tcp:192.0.2.2:1")
        responds.set()

    for port in range(CONCURRENT_PER_ADDRESS_MAX, BURST):
        await sso.begin(CLI_REDIRECT_URI, f"tcp:192.0.2.1:{port}")
    with pytest.raises(RateLimitedError):
        await sso.begin(CLI_REDIRECT_URI, "tcp:192.0.2.1:1")
    assert (await sso.begin(CLI_REDIRECT_URI, "tcp:192.0.2.2:1")).state
