"""The ways in which providers differ: each one works, or the error says what to set."""

import base64
import json
import warnings
from urllib.parse import parse_qsl, quote, urlsplit

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, OctKey, OKPKey

from node.cluster.sso import provider
from node.cluster.sso.denial import no_access_error
from node.cluster.sso.validation import DISCOVERY_PATH
from orca.errors import ForbiddenError, NotAvailableError, UnauthorizedError
from orca.http import HttpReply
from orca.model.access.sso import CLI_REDIRECT_URI, SsoSettings

ISSUER = "https://id.test"
SECRET = "a secret+with%41odd:characters&=~"
VERIFIED = {"email": "dev@example.com", "email_verified": True}
GROUP = "group:ops"
ADDRESS = "email:dev@example.com"


def reply(body, status=200, headers=()):
    return HttpReply(status=status, headers=headers, body=json.dumps(body).encode())


def attempt_with(rules=(GROUP,), **options):
    settings = SsoSettings(issuer=ISSUER, client_id="orca", **options)
    return provider.Attempt(settings, CLI_REDIRECT_URI, "0" * 64, frozenset(rules))


class FakeProvider:
    """Responds in memory. It takes the client secret only in the `accepted` way, and otherwise sends `rejection`."""

    def __init__(self):
        self.metadata = {
            "issuer": ISSUER,
            "authorization_endpoint": f"{ISSUER}/authorize",
            "token_endpoint": f"{ISSUER}/token",
            "jwks_uri": f"{ISSUER}/keys",
            "userinfo_endpoint": f"{ISSUER}/userinfo",
            "token_endpoint_auth_methods_supported": ["client_secret_basic", "client_secret_post"],
        }
        self.responses = {"/userinfo": reply({"sub": "1"})}
        self.accepted = "header"
        self.rejection = reply({"error": "invalid_client", "error_description": SECRET}, 400)
        self.ways_tried = []
        self.publish("ES256", ECKey.generate_key())

    def publish(self, algorithm, key):
        self.algorithm = algorithm
        self.key = key
        self.responses["/keys"] = reply({"keys": [key.as_dict(private=False)]})

    async def send(self, _settings, _method, url, headers, body):
        path = urlsplit(url).path
        if path == DISCOVERY_PATH:
            return reply(self.metadata)
        if path == "/token":
            self.ways_tried.append(way_of(headers, body))
            if self.ways_tried[-1] != self.accepted:
                return self.rejection
        if path not in self.responses:
            raise NotAvailableError("cannot reach the provider")
        return self.responses[path]

    async def sign_in(self, claims, **options):
        attempt = attempt_with(**options)
        standard = {
            "iss": ISSUER,
            "aud": "orca",
            "sub": "1",
            "iat": 1000,
            "exp": 2000,
            "nonce": attempt.derive("nonce"),
        }
        with warnings.catch_warnings(action="ignore"):  # the name `EdDSA` is deprecated
            token = jwt.encode({"alg": self.algorithm}, standard | claims, self.key, algorithms=[self.algorithm])
        self.responses["/token"] = reply({"id_token": token, "access_token": "access"})
        return await provider.authenticate(attempt, "code", SECRET, 1000)

    async def hint_for(self, claims, **options):
        attempt = attempt_with(**options)
        identity = await self.sign_in(claims, **options)
        assert attempt.rule_principals.isdisjoint(identity.principals)
        return no_access_error(identity, attempt.settings, attempt.rule_principals).hint


def way_of(headers, body):
    """Return how a request carries the client secret. It may use only one way (RFC 6749 §2.3)."""
    form = dict(parse_qsl(body.decode()))
    if "Authorization" not in headers:
        assert (form["client_id"], form["client_secret"]) == ("orca", SECRET)
        return "body"

    assert "client_secret" not in form
    credentials = base64.b64decode(headers["Authorization"].removeprefix("Basic ")).decode()
    return {f"orca:{quote(SECRET)}": "header", f"orca:{SECRET}": "unencoded header"}[credentials]


@pytest.fixture
def fake(monkeypatch):
    made = FakeProvider()
    monkeypatch.setattr(provider, "_send", made.send)
    return made


@pytest.mark.parametrize(
    ("advertised", "error", "requested"),
    [
        (None, "invalid_scope", "openid email profile own"),
        (["openid", "email", "profile", "groups"], "invalid_scope", "openid email profile own"),
        (["openid"], "login_required", "openid email profile own"),
        (["openid"], None, "openid email profile own"),
        (["openid", "email"], "invalid_scope", "openid email own"),
    ],
)
async def test_no_scope_is_added_and_only_a_rejected_one_is_left_out(fake, advertised, error, requested):
    fake.metadata["scopes_supported"] = advertised
    if error:
        fake.responses["/authorize"] = reply("", 302, (("location", f"{CLI_REDIRECT_URI}?error={error}"),))

    url = await provider.authorization_url(attempt_with(scopes=("own",)))

    query = dict(parse_qsl(urlsplit(url).query))
    assert (query["scope"], query.get("prompt")) == (requested, None)


@pytest.mark.parametrize("way", ["header", "body", "unencoded header"])
@pytest.mark.parametrize("rejection", [reply("", 401), reply({"error": "unauthorized_client"}, 400)])
async def test_client_secret_is_sent_in_the_way_that_the_client_is_registered_for(fake, way, rejection):
    fake.accepted = way
    fake.rejection = rejection
    assert (await fake.sign_in(VERIFIED)).principals == [ADDRESS]
    assert (fake.ways_tried[0], fake.ways_tried[-1]) == ("header", way)


@pytest.mark.parametrize(
    ("code", "requests", "remedy"),
    [("invalid_client", 3, "client ID and secret"), ("invalid_grant", 1, "again"), ("server_error", 1, "many groups")],
)
async def test_rejection_is_explained_without_the_secret_and_a_spent_code_is_not_resent(fake, code, requests, remedy):
    fake.accepted = None
    fake.rejection = reply({"error": code, "error_description": SECRET}, 400)
    with pytest.raises(UnauthorizedError) as raised:
        await fake.sign_in(VERIFIED)

    assert len(fake.ways_tried) == requests
    assert remedy in raised.value.hint
    assert SECRET not in raised.value.message + raised.value.hint


@pytest.mark.parametrize("algorithm", ["EdDSA", "Ed25519"])
async def test_ed25519_signature_counts_only_with_the_published_key(fake, algorithm):
    fake.publish(algorithm, OKPKey.generate_key("Ed25519"))
    assert (await fake.sign_in(VERIFIED)).principals == [ADDRESS]

    fake.key = OKPKey.generate_key("Ed25519")
    with pytest.raises(UnauthorizedError, match="bad_signature"):
        await fake.sign_in(VERIFIED)


async def test_token_that_is_signed_with_the_client_secret_asks_for_a_signing_key(fake):
    fake.algorithm = "HS256"
    fake.key = OctKey.import_key(SECRET)
    fake.responses["/keys"] = reply({})
    with pytest.raises(UnauthorizedError) as raised:
        await fake.sign_in(VERIFIED)
    assert "signing key" in raised.value.hint


@pytest.mark.parametrize(("claims", "rule"), [({"roles": ["ops"]}, GROUP), (VERIFIED, ADDRESS)])
async def test_outage_of_the_user_info_is_ignored_if_the_token_has_all_that_counts(fake, claims, rule):
    fake.responses["/userinfo"] = reply({}, 500)
    assert (await fake.sign_in(claims, rules=[rule], groups_claim="roles")).principals == [rule]


@pytest.mark.parametrize(
    ("claims", "rules", "advertised"),
    [
        (VERIFIED, [GROUP, ADDRESS], None),
        ({"groups": ["ops"]}, [GROUP, ADDRESS], ["sub"]),
        (VERIFIED, [ADDRESS], ["groups"]),
        ({"groups": ["ops"]}, [GROUP], ["email_verified"]),
    ],
)
async def test_outage_of_the_user_info_takes_no_principal_away(fake, claims, rules, advertised):
    fake.metadata["claims_supported"] = advertised
    fake.responses["/userinfo"] = reply({"sub": "1", "groups": ["ops"], **VERIFIED})
    assert (await fake.sign_in(claims, rules=rules)).principals == [ADDRESS, GROUP]

    del fake.responses["/userinfo"]
    with pytest.raises(NotAvailableError):
        await fake.sign_in(claims, rules=rules)


@pytest.mark.parametrize("overage", [{"_claim_names": {"groups": "src1"}}, {"hasgroups": True}])
async def test_groups_that_did_not_fit_are_not_taken_for_no_groups(fake, overage):
    with pytest.raises(ForbiddenError) as raised:
        await fake.sign_in(overage)
    assert "--groups-claim roles" in raised.value.hint

    assert (await fake.sign_in(overage | {"roles": ["ops"]}, groups_claim="roles")).principals == [GROUP]
    assert (await fake.sign_in(overage | VERIFIED, rules=[ADDRESS])).principals == [ADDRESS]


async def test_token_may_have_thousands_of_groups(fake):
    groups = tuple(f"{number:036}" for number in range(5000))
    assert (await fake.sign_in({"groups": groups})).groups == groups


@pytest.mark.parametrize(
    ("path", "claims", "groups"),
    [
        ("realm_access.roles", {"realm_access": {"roles": ["ops"]}}, ("ops",)),
        ("realm_access.roles", {"realm_access": "roles", "roles": ["ops"]}, ()),
        ("realm_access", {"realm_access": {"roles": ["ops"]}}, ()),
        ("access.orca.test.roles", {"access": {"orca": {}, "orca.test": {"roles": ["ops"]}}}, ("ops",)),
        ("https://orca.test/roles", {"https://orca.test/roles": ["ops"]}, ("ops",)),
        ("a.b", {"a": {"b": ["nested"]}, "a.b": ["literal"]}, ("literal",)),
        ("roles", {"roles": {"ops": {"17": "example.com"}, "dev": True}}, ("ops", "dev")),
        ("roles", {"roles": {"a": False, "b": "false", "c": None, "d": {}, "e": 0}}, ()),
    ],
)
async def test_groups_are_read_from_nested_claims_and_objects(fake, path, claims, groups):
    assert (await fake.sign_in(claims, groups_claim=path)).groups == groups

    fake.responses["/userinfo"] = reply({"sub": "1", **claims})
    assert (await fake.sign_in({}, groups_claim=path)).groups == groups


async def test_denial_names_the_scope_only_if_it_is_offered_and_could_help(fake):
    assert "--scope groups" not in await fake.hint_for(VERIFIED)

    fake.metadata["scopes_supported"] = ["openid", "groups"]
    assert "`--scope groups`" in await fake.hint_for(VERIFIED)
    assert "`--scope own --scope groups`" in await fake.hint_for(VERIFIED, scopes=("own",))
    assert "--scope groups" not in await fake.hint_for(VERIFIED, scopes=("groups",))
    assert "--scope" not in await fake.hint_for({"groups": []})


async def test_denial_names_a_claim_with_roles_and_none_that_is_unsafe_to_use(fake):
    hint = await fake.hint_for({"nickname": "ops", "$(id)roles": ["ops"], "realm_access": {"roles": ["ops"]}})
    assert "`--groups-claim realm_access.roles`" in hint
    assert hint.count("--groups-claim") == 1


async def test_denial_of_an_unverified_address_does_not_reveal_whether_it_has_a_rule(fake):
    hint = await fake.hint_for(VERIFIED | {"email_verified": False}, rules=[ADDRESS])
    assert "email_verified" in hint
    assert hint == await fake.hint_for({"email": "other@example.com"}, rules=[ADDRESS])
