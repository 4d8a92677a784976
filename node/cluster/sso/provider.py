"""The OpenID Connect client. Import it lazily: its libraries take memory that most nodes never need.

Authlib builds the requests and validates the claims, and joserfc verifies the signature. The requests go through Orca's
own HTTP client, so that a provider that hangs holds no thread.
"""

import hmac
import ssl
import warnings
from collections.abc import Mapping
from functools import lru_cache
from typing import Annotated, Any, Final, NamedTuple
from urllib.parse import parse_qsl, quote, urlsplit, urlunsplit

import msgspec
import trio
from authlib.oauth2.auth import ClientAuth
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri, prepare_token_request
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from joserfc import jws, jwt
from joserfc.errors import ExpiredTokenError, JoseError, SecurityWarning
from joserfc.jwk import KeySet

from node.cluster.sso.denial import overage_error
from node.cluster.sso.identity import Identity, groups_in, has_groups_overage, has_rule_for, identity_of
from node.cluster.sso.validation import DEFAULT_PORTS, DISCOVERY_PATH, is_secure_url
from orca.client.responses import reason_of
from orca.client.tls import tls_connector
from orca.errors import UNREADABLE, InvalidRequestError, NotAvailableError, PeerProtocolError, UnauthorizedError
from orca.host.host_trust import client_context
from orca.http import HttpClient, HttpReply, tcp_connector
from orca.model.access.sso import SsoSettings
from orca.version import VERSION

REQUEST_TIMEOUT_S: Final = 6.0
RESPONSE_BYTES_MAX: Final = 2**20
CLOCK_SKEW_S: Final = 60
ALGORITHMS: Final = (
    "RS256",
    "RS384",
    "RS512",
    "PS256",
    "PS384",
    "PS512",
    "ES256",
    "ES384",
    "ES512",
    "EdDSA",
    "Ed25519",
)
"""Only public-key signatures. With `none`, or an HMAC keyed with a published key, anyone could write a token."""
STANDARD_SCOPES: Final = ("email", "profile")
"""`groups` is not added even if it is advertised: a provider may reject it for this client, and lock everyone out."""
_CREDENTIAL_ERRORS: Final = frozenset({"invalid_client", "unauthorized_client", "invalid_request"})
"""The codes with which providers reject a client secret, or the way in which it was sent."""
_PROVIDER_LOG_HINT: Final = "see the provider's log; if the user has too many groups, narrow the claim's filter there"
_HEADERS: Final = {"accept": "application/json", "user-agent": f"orca/{VERSION}"}


class Metadata(msgspec.Struct, frozen=True, kw_only=True):
    """The provider's discovery document."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)
    scopes_supported: tuple[str, ...] | None = None
    claims_supported: tuple[str, ...] | None = None


class Tokens(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a redeemed code."""

    id_token: str
    access_token: Annotated[str, msgspec.Meta(pattern=r"^[!-~]+\Z")]  # it goes into a header


class _OAuthError(msgspec.Struct, frozen=True, kw_only=True):
    error: str


class Attempt(NamedTuple):
    """One sign-in. `secret` is known only to the client that began it."""

    settings: SsoSettings
    redirect_uri: str
    secret: str
    rule_principals: frozenset[str] = frozenset()
    """The groups and addresses that have a rule. They decide which claims the sign-in needs."""

    def derive(self, purpose: str) -> str:
        """Return the `state`, `nonce` or `verifier`. None reveals another, and all change with the provider."""
        context = msgspec.json.encode((purpose, self.settings.issuer, self.settings.client_id, self.redirect_uri))
        return hmac.new(self.secret.encode(), context, "sha256").hexdigest()


async def discover(settings: SsoSettings) -> Metadata:
    """Fetch and check the discovery document. Raises NotAvailableError."""
    metadata = await _get(settings, settings.issuer.rstrip("/") + DISCOVERY_PATH, Metadata)
    if metadata.issuer.rstrip("/") != settings.issuer.rstrip("/"):
        raise NotAvailableError(
            f"the sign-in provider at {settings.issuer} names another issuer, {metadata.issuer[:200]!r}",
            hint="compare the issuer in `orca sso` with the provider's own settings",
        )

    for url in (
        metadata.authorization_endpoint,
        metadata.token_endpoint,
        metadata.jwks_uri,
        metadata.userinfo_endpoint,
    ):
        if url is not None and not is_secure_url(url):
            raise NotAvailableError(f"the sign-in provider has an endpoint without HTTPS: {url[:200]!r}")
    return metadata


async def authorization_url(attempt: Attempt) -> str:
    """Return the provider's page on which the user signs in. Raises NotAvailableError."""
    metadata = await discover(attempt.settings)
    advertised = tuple(scope for scope in STANDARD_SCOPES if scope in (metadata.scopes_supported or STANDARD_SCOPES))
    url = _grant_url(attempt, metadata, STANDARD_SCOPES)

    # A provider need not advertise every scope that it has, so only its rejection shows that one must be left out.
    if advertised != STANDARD_SCOPES and await _rejects_scopes(attempt.settings, url):
        return _grant_url(attempt, metadata, advertised)
    return url


async def _rejects_scopes(settings: SsoSettings, url: str) -> bool:
    """Try an authorization URL without a user, and return whether the provider objects to its scopes."""
    try:
        response = await _send(settings, "GET", f"{url}&prompt=none", {}, b"")
    except NotAvailableError:
        return False  # only browsers have to reach this endpoint

    location = response.header("location") or ""
    return ("error", "invalid_scope") in parse_qsl(location.partition("?")[2])


def _grant_url(attempt: Attempt, metadata: Metadata, standard_scopes: tuple[str, ...]) -> str:
    settings = attempt.settings
    return prepare_grant_uri(
        metadata.authorization_endpoint,
        client_id=settings.client_id,
        response_type="code",
        redirect_uri=attempt.redirect_uri,
        scope=list(dict.fromkeys(("openid", *standard_scopes, *settings.scopes))),
        state=attempt.derive("state"),
        nonce=attempt.derive("nonce"),
        code_challenge=create_s256_code_challenge(attempt.derive("verifier")),
        code_challenge_method="S256",
    )


async def authenticate(attempt: Attempt, code: str, client_secret: str, now_s: int) -> Identity:
    """Redeem `code` and return its user. Raises UnauthorizedError, ForbiddenError or NotAvailableError."""
    settings = attempt.settings
    metadata = await discover(settings)
    tokens = await _redeem(attempt, metadata, code, client_secret)

    # The keys are fetched once for each valid code. A rotation thus applies at once, and no stranger can cause a fetch.
    keys = await _get(settings, metadata.jwks_uri, dict[str, Any])
    claims = _validated_claims(attempt, tokens, keys, now_s)

    userinfo = await _userinfo(attempt, metadata, tokens, claims)
    identity = identity_of(claims, userinfo, settings.groups_claim, metadata.scopes_supported or ())

    # Unknown groups are not lost groups. An ordinary denial would end the user's sessions and disable their webhooks.
    are_groups_unknown = identity.missing_groups is not None and has_groups_overage(claims, settings.groups_claim)
    if are_groups_unknown and attempt.rule_principals.isdisjoint(identity.principals):
        raise overage_error(identity)
    return identity


async def _userinfo(attempt: Attempt, metadata: Metadata, tokens: Tokens, claims: dict[str, Any]) -> dict[str, Any]:
    """Return the user info if the ID token lacks a claim. Its failure is ignored unless it is likely to have one."""
    settings = attempt.settings
    missing_claims: dict[str, str] = {}
    if groups_in(claims, settings.groups_claim) is None:
        missing_claims["group"] = settings.groups_claim
    if "email_verified" not in claims:
        missing_claims["email"] = "email_verified"
    if not missing_claims or not metadata.userinfo_endpoint:
        return {}

    bearer = f"Bearer {tokens.access_token}"
    try:
        userinfo = await _get(settings, metadata.userinfo_endpoint, dict[str, Any], authorization=bearer)
    except NotAvailableError as error:
        # A sign-in replaces the user's principals, and with fewer they would lose sessions and webhooks. An advertised
        # claim counts even without a rule, because the stored principals also decide when the rules change.
        for kind, claim in missing_claims.items():
            if has_rule_for(kind, attempt.rule_principals) or claim in (metadata.claims_supported or ()):
                raise NotAvailableError(
                    f"the ID token lacks the claim {claim!r}, and the user info failed: {error.message}",
                    hint=error.hint or f"it must be JSON, and not signed; otherwise {_PROVIDER_LOG_HINT}",
                ) from error
        return {}

    if userinfo.get("sub") != claims["sub"]:
        raise UnauthorizedError("the provider's user info describes another user than its ID token")
    return userinfo


def _client_authentications(client_id: str, client_secret: str, metadata: Metadata) -> list[ClientAuth]:
    """Return the ways to send the client secret, in the order to try them.

    Discovery lists what the provider supports, but a client may be registered for only one of those.
    """
    if not client_secret:
        return [ClientAuth(client_id, "", "none")]

    in_body = ClientAuth(client_id, client_secret, "client_secret_post")
    if "client_secret_basic" not in metadata.token_endpoint_auth_methods_supported:
        return [in_body]

    ways = [ClientAuth(client_id, client_secret, "client_secret_basic"), in_body]
    credentials = client_id + client_secret
    if credentials.isascii() and quote(credentials, safe="") != credentials:
        # RFC 6749 §2.3.1 has them URL-encoded in the header, but some providers do not decode them.
        ways.append(ClientAuth(client_id, client_secret, "client_secret_basic", encode_client_credentials=False))
    return ways


async def _redeem(attempt: Attempt, metadata: Metadata, code: str, client_secret: str) -> Tokens:
    form = prepare_token_request(
        "authorization_code", redirect_uri=attempt.redirect_uri, code=code, code_verifier=attempt.derive("verifier")
    )

    # A provider authenticates the client before it spends the code, so the code is still good for the next way.
    reasons = []
    for client in _client_authentications(attempt.settings.client_id, client_secret, metadata):
        content_type = {"content-type": "application/x-www-form-urlencoded"}
        url, headers, body = client.prepare("POST", metadata.token_endpoint, content_type, form)
        response = await _send(attempt.settings, "POST", url, headers, body.encode())
        if response.status not in {400, 401, 403}:
            return _decode(url, response, Tokens)

        reasons.append(_error_code(url, response))
        if reasons[-1] not in _CREDENTIAL_ERRORS:
            break
    raise _rejection(reasons)


def _error_code(url: str, response: HttpReply) -> str:
    """Return only the code of an error. Its description could quote the client secret to an anonymous caller."""
    if response.status == 401:  # RFC 6749 §5.2 gives it no other meaning, and some providers send no body with it
        return "invalid_client"
    return _decode(url, response, _OAuthError, status=response.status).error[:40]


def _rejection(reasons: list[str]) -> UnauthorizedError:
    """Explain the error codes of the attempts to redeem one code."""
    remedy = "an admin should check the client ID and secret that were given to `orca sso set`"
    if reasons[-1] == "invalid_grant":
        # After an earlier attempt, the provider may have spent the code on a wrong secret.
        hint = "sign in again" if len(reasons) == 1 else f"sign in again; if that fails too, {remedy}"
        return UnauthorizedError("the provider rejected the code: it has expired or was used", hint=hint)

    if reasons[-1] in _CREDENTIAL_ERRORS:
        return UnauthorizedError(f"the provider rejected this cluster's request with {reasons[0]!r}", hint=remedy)
    return UnauthorizedError(f"the provider issued no token, and reports {reasons[-1]!r}", hint=_PROVIDER_LOG_HINT)


def _validated_claims(attempt: Attempt, tokens: Tokens, keys: Any, now_s: int) -> dict[str, Any]:
    """Return the claims of the ID token (OpenID Connect Core §3.1.3.7). Raises UnauthorizedError."""
    settings = attempt.settings
    issuer: Any = {"essential": True, "value": settings.issuer}
    expected = {"client_id": settings.client_id, "nonce": attempt.derive("nonce"), "access_token": tokens.access_token}
    registry = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)  # providers add headers of their own
    registry.max_payload_length = RESPONSE_BYTES_MAX  # the default is too small for thousands of groups

    try:
        # The name `EdDSA` is deprecated in favour of `Ed25519`, but the provider chooses it.
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "EdDSA", SecurityWarning)
            token = jwt.decode(tokens.id_token, KeySet.import_key_set(keys), registry=registry)
        claims = CodeIDToken(token.claims, token.header, {"iss": issuer, "sub": {"essential": True}}, expected)
        claims.validate(now=now_s, leeway=CLOCK_SKEW_S)
    except ExpiredTokenError as error:
        raise UnauthorizedError(
            "the provider's ID token has expired", hint="check the clocks of this node and of the provider"
        ) from error
    except (JoseError, ValueError, LookupError, TypeError) as error:  # malformed keys raise the built-in ones
        raise UnauthorizedError(
            f"the provider's ID token is not valid ({str(error)[:200].rstrip(': ')})",
            hint="it must be issued for this client and sign-in; "
            "at the provider, the client needs an RSA, ECDSA or Ed25519 signing key, and no encryption key",
        ) from error
    return claims


async def _get[T](settings: SsoSettings, url: str, kind: type[T], **headers: str) -> T:
    return _decode(url, await _send(settings, "GET", url, headers, b""), kind)


def _decode[T](url: str, response: HttpReply, kind: type[T], *, status: int = 200) -> T:
    if response.status != status:
        raise NotAvailableError(f"the sign-in provider responded with status {response.status} at {url}")
    try:
        return msgspec.json.decode(response.body, type=kind)
    except UNREADABLE as error:
        raise NotAvailableError(f"the sign-in provider sent an invalid response at {url}: {error}") from error


async def _send(settings: SsoSettings, method: str, url: str, headers: Mapping[str, str], body: bytes) -> HttpReply:
    """Make one request. No redirect is followed, so credentials go only to the provider's own endpoints."""
    parts = urlsplit(url)
    assert parts.hostname is not None, "the URL has passed `is_secure_url`"
    connect = tcp_connector(parts.hostname, parts.port or DEFAULT_PORTS[parts.scheme])
    if parts.scheme == "https":
        context = await trio.to_thread.run_sync(_tls_context, settings.ca_pem)
        connect = tls_connector(connect, context, parts.hostname)

    client = HttpClient(connect, host=parts.netloc, idle_connections_max=0)
    target = urlunsplit(("", "", parts.path or "/", parts.query, ""))
    fields = (*_HEADERS.items(), *headers.items())
    try:
        return await client.request(
            method, target, headers=fields, body=body, timeout_s=REQUEST_TIMEOUT_S, body_bytes_max=RESPONSE_BYTES_MAX
        )
    except trio.TooSlowError:
        reason = f"no response within {REQUEST_TIMEOUT_S:g} s"
    except OSError as error:
        reason = reason_of(error)
    except (trio.BrokenResourceError, PeerProtocolError, UnicodeError) as error:
        reason = str(error) or "the connection was closed"

    hint = "API tokens, SSH and local access work without it"
    if "certificate_verify_failed" in reason:
        hint = "if it has a private CA, pass that to `orca sso set` with --provider-ca"
    raise NotAvailableError(f"cannot reach the sign-in provider at {parts.netloc}: {reason}", hint=hint)


@lru_cache(maxsize=2)
def _tls_context(ca_pem: str) -> ssl.SSLContext:
    try:
        return client_context(cadata=ca_pem or None)
    except (ssl.SSLError, TypeError) as error:  # the latter for text that is not ASCII
        raise InvalidRequestError("the provider's CA is not a certificate in PEM format") from error
