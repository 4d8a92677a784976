"""The OpenID Connect client. Import it lazily: its libraries take memory that most nodes never need.

Authlib builds the requests and validates the claims, and joserfc verifies the signature. The requests go through Orca's
own HTTP client, so that a provider that hangs holds no thread.
"""

import hmac
import ssl
from collections.abc import Mapping
from functools import lru_cache
from typing import Annotated, Any, Final, NamedTuple, TypeVar
from urllib.parse import urlsplit, urlunsplit

import msgspec
import trio
from authlib.oauth2.auth import ClientAuth
from authlib.oauth2.rfc6749.parameters import prepare_grant_uri, prepare_token_request
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from authlib.oidc.core import CodeIDToken
from joserfc import jws, jwt
from joserfc.errors import ExpiredTokenError, JoseError
from joserfc.jwk import KeySet

from node.cluster.sso.identity import Identity, identity_of
from node.cluster.sso.validation import DEFAULT_PORTS, DISCOVERY_PATH, is_secure_url
from orca.client.responses import reason_of
from orca.client.tls import tls_connector
from orca.errors import UNREADABLE, InvalidRequestError, NotAvailableError, PeerProtocolError, UnauthorizedError
from orca.http import HttpClient, HttpReply, tcp_connector
from orca.model.sso import SsoSettings
from orca.version import VERSION

T = TypeVar("T")

REQUEST_TIMEOUT_S: Final = 6.0
RESPONSE_BYTES_MAX: Final = 2**20
CLOCK_SKEW_S: Final = 60
ALGORITHMS: Final = ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512")
"""Only public-key signatures. With `none`, or an HMAC keyed with a published key, anyone could write a token."""
_HEADERS: Final = {"accept": "application/json", "user-agent": f"orca/{VERSION}"}


class Metadata(msgspec.Struct, frozen=True, kw_only=True):
    """The provider's discovery document."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str | None = None
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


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
    settings = attempt.settings
    metadata = await discover(settings)
    return prepare_grant_uri(
        metadata.authorization_endpoint,
        client_id=settings.client_id,
        response_type="code",
        redirect_uri=attempt.redirect_uri,
        scope=list(dict.fromkeys(("openid", "email", "profile", *settings.scopes))),
        state=attempt.derive("state"),
        nonce=attempt.derive("nonce"),
        code_challenge=create_s256_code_challenge(attempt.derive("verifier")),
        code_challenge_method="S256",
    )


async def authenticate(attempt: Attempt, code: str, client_secret: str, now_s: int) -> Identity:
    """Redeem `code` and return its user. Raises UnauthorizedError, or NotAvailableError if the provider fails."""
    settings = attempt.settings
    metadata = await discover(settings)
    tokens = await _redeem(attempt, metadata, code, client_secret)

    # The keys are fetched once for each valid code. A rotation thus applies at once, and no stranger can cause a fetch.
    keys = await _get(settings, metadata.jwks_uri, dict[str, Any])
    claims = _validated_claims(attempt, tokens, keys, now_s)

    userinfo: dict[str, Any] = {}
    is_complete = settings.groups_claim in claims and "email_verified" in claims
    if metadata.userinfo_endpoint and not is_complete:
        bearer = f"Bearer {tokens.access_token}"
        userinfo = await _get(settings, metadata.userinfo_endpoint, dict[str, Any], authorization=bearer)
        if userinfo.get("sub") != claims["sub"]:
            raise UnauthorizedError("the provider's user info describes another user than its ID token")
    return identity_of(claims, userinfo, settings.groups_claim)


async def _redeem(attempt: Attempt, metadata: Metadata, code: str, client_secret: str) -> Tokens:
    if not client_secret:
        method = "none"
    elif "client_secret_basic" in metadata.token_endpoint_auth_methods_supported:
        method = "client_secret_basic"
    else:
        method = "client_secret_post"
    client = ClientAuth(attempt.settings.client_id, client_secret, method)

    form = prepare_token_request(
        "authorization_code", redirect_uri=attempt.redirect_uri, code=code, code_verifier=attempt.derive("verifier")
    )
    content_type = {"content-type": "application/x-www-form-urlencoded"}
    url, headers, body = client.prepare("POST", metadata.token_endpoint, content_type, form)
    response = await _send(attempt.settings, "POST", url, headers, body.encode())
    if response.status not in {400, 401}:
        return _decode(url, response, Tokens)

    # Only the error's code is passed on. Its description could quote the client secret to an anonymous caller.
    reason = _decode(url, response, _OAuthError, status=response.status).error
    if reason == "invalid_grant":
        raise UnauthorizedError("the provider rejected the code: it has expired or was used", hint="sign in again")
    raise UnauthorizedError(
        f"the provider rejected this cluster's request with {reason[:40]!r}",
        hint="an admin should check the client ID and secret that were given to `orca sso set`",
    )


def _validated_claims(attempt: Attempt, tokens: Tokens, keys: Any, now_s: int) -> dict[str, Any]:
    """Return the claims of the ID token (OpenID Connect Core §3.1.3.7). Raises UnauthorizedError."""
    settings = attempt.settings
    issuer: Any = {"essential": True, "value": settings.issuer}
    expected = {"client_id": settings.client_id, "nonce": attempt.derive("nonce"), "access_token": tokens.access_token}
    registry = jws.JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)  # providers add headers of their own

    try:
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
            hint="it must be issued for this client and sign-in, and be signed with a published RSA or ECDSA key",
        ) from error
    return claims


async def _get(settings: SsoSettings, url: str, kind: type[T], **headers: str) -> T:
    return _decode(url, await _send(settings, "GET", url, headers, b""), kind)


def _decode(url: str, response: HttpReply, kind: type[T], *, status: int = 200) -> T:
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
        return ssl.create_default_context(cadata=ca_pem or None)
    except (ssl.SSLError, TypeError) as error:  # the latter for text that is not ASCII
        raise InvalidRequestError("the provider's CA is not a certificate in PEM format") from error
