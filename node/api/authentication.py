"""Authenticate requests by bearer token, dashboard session, unix socket uid or local user."""

import base64
import binascii
import ipaddress
import os
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import msgspec
import trio

from node.api.auth_throttle import FailureLimiter
from node.api.browser_guard import BrowserGuard
from node.api.caller import Caller, Peer, PeerKind, RevocationWatcher, caller_of
from node.api.dashboard.sessions import CODE_PREFIX, SESSION_PREFIX, Sessions
from node.api.forwarded_identity import ForwardedIdentity, verify_identity
from node.api.local_access.driver import LocalAccess
from node.api.local_access.forwarded_requests import client_address, forwarding_evidence
from node.api.local_access.policy import RELAYED, UNIDENTIFIED, LocalClient, LoopbackTrust
from node.api.token_management import ApiTokens
from orca.errors import ForbiddenError, OrcaError, RateLimitedError, UnauthorizedError
from orca.http import Request
from orca.model.access.api_token import is_session_token, parse_api_token
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.access.sessions import RELAY_HEADER
from orca.model.ids import NodeId
from orca.model.units import Instant

RECHECK_S: Final = 1.0
"""The longest time a stream outlives its token."""
REPLICATION_WAIT_S: Final = 1.0
_REPLICATION_POLL_S: Final = 0.05
HEADER_MAX: Final = 4096
_SCHEME: Final = "bearer"
_PASSWORD: Final = "basic"  # noqa: S105 - the name of a scheme
_AUTH_HINT: Final = (
    "pass a token with --token, $ORCA_TOKEN or `authorization: Bearer …`; create one on a node with `orca token "
    "create --api NAME`, or run `orca login` if the cluster has single sign-on"
)


class Authenticator:
    """The authentication policy shared by all listeners of a node.

    `owner_uid` and root are admins on the unix socket. `loopback` selects the local TCP clients that are admins
    without a token. `trusted_proxies` may name the address of their client. Raises InvalidConfigError for an unknown
    `admin_group`.
    """

    def __init__(
        self,
        tokens: ApiTokens,
        now: Callable[[], Instant],
        *,
        owner_uid: int,
        loopback: LoopbackTrust,
        admin_group: str = "",
        trusted_proxies: Sequence[str] = (),
    ) -> None:
        self.tokens = tokens
        self._now = now
        self._owner_uid = owner_uid
        self.loopback = loopback
        self.local_access = LocalAccess(owner_uid, admin_group, admits_everyone=loopback is LoopbackTrust.EVERYONE)
        self.trusted_proxies = [ipaddress.ip_network(network, strict=False) for network in trusted_proxies]
        self.limiter = FailureLimiter(now())
        self.sessions = Sessions(now)

    def may_trust(self, peer: Peer) -> bool:
        """Return whether `peer`, which may be a local browser, could be admitted without a token."""
        if peer.is_ingress or self.loopback is LoopbackTrust.NOBODY:
            return False
        return peer.kind is PeerKind.TCP and is_loopback(peer.address)

    def needs_lookup(self, peer: Peer, request: Request) -> bool:
        """Return whether `identify` depends on `peer.local`, and it is not settled yet."""
        is_local = peer.kind is PeerKind.UNIX or self.may_trust(peer)
        is_unsettled = peer.local is None or peer.local.is_provisional
        return is_local and is_unsettled and request.header("authorization") is None

    async def fetch_session(self, request: Request) -> None:
        """Ask the node that has issued the dashboard session or login code of `request`, if that is another one."""
        secret = _dashboard_secret(request, _authorizations(request))
        if secret.startswith(SESSION_PREFIX) or _is_sign_in(request):
            await self.sessions.fetch(secret)

    async def wait_for_session(self, request: Request) -> None:
        """Wait briefly if `request` has a token from single sign-on that this node does not know.

        Behind a load balancer, the first request of a session can arrive before the log entry that opened it.
        """
        text = (request.header("authorization") or "").partition(" ")[2].removeprefix(SESSION_PREFIX)
        token = parse_api_token(text) if is_session_token(text) else None
        if token is None:
            return
        with trio.move_on_after(REPLICATION_WAIT_S):
            while self.tokens.grant(token.id) is None:  # noqa: ASYNC110 - the entry's index is not known
                await trio.sleep(_REPLICATION_POLL_S)

    def identify(self, peer: Peer, request: Request) -> Caller:
        """Return the caller of `request`.

        A token takes precedence, even on loopback. Raises UnauthorizedError, RateLimitedError, or ForbiddenError for a
        unix peer with the wrong uid.
        """
        shown = _authorizations(request)
        if secret := _dashboard_secret(request, shown):
            return self._by_dashboard_secret(peer, secret, request)
        if shown:
            return self._by_token(peer, shown, takes_password=is_for_git(request))
        if peer.kind is PeerKind.UNIX:
            return self._by_uid(peer)
        if self.may_trust(peer):
            return self._by_loopback(peer)
        raise self._failed(peer, UnauthorizedError("an API token is required", hint=_AUTH_HINT))

    def _by_loopback(self, peer: Peer) -> Caller:
        local = peer.local or UNIDENTIFIED
        if local.is_relay:
            raise self._token_required(peer, local.denial, _AUTH_HINT)
        if self.loopback is LoopbackTrust.EVERYONE:
            return Caller(actor="loopback", origin=str(peer), role=ApiRole.ADMIN)
        if local.denial:
            raise self._token_required(peer, local.denial, f"{_AUTH_HINT}; or, {self.local_access.hint}")
        return Caller(actor=peer.actor, origin=str(peer), role=ApiRole.ADMIN)

    def _by_uid(self, peer: Peer) -> Caller:
        if peer.local is not None and peer.local.denial:
            raise self._token_required(peer, peer.local.denial, _AUTH_HINT)
        if peer.uid not in {0, self._owner_uid}:
            raise ForbiddenError(
                f"permission denied for uid {peer.uid}: only uid {self._owner_uid} and root may use this node's socket",
                hint=_AUTH_HINT,
            )
        return Caller(actor=str(peer), origin="local", role=ApiRole.ADMIN)

    def _by_token(self, peer: Peer, shown: list[str], *, takes_password: bool) -> Caller:
        scheme, _, text = shown[0].partition(" ")
        if takes_password and scheme.lower() == _PASSWORD:
            scheme, text = _SCHEME, _password(text)
        token = parse_api_token(text.strip()) if len(shown) == 1 and len(text) <= HEADER_MAX else None
        if scheme.lower() != _SCHEME or token is None:
            raise self._failed(
                peer, UnauthorizedError("the Authorization header does not contain an API token", hint=_AUTH_HINT)
            )
        try:
            grant = self.tokens.authenticate(token.id, token.secret_hash)
        except UnauthorizedError as error:
            raise self._failed(peer, error) from None
        return caller_of(grant, str(peer))

    def _by_dashboard_secret(self, peer: Peer, secret: str, request: Request) -> Caller:
        """Return the caller behind a session, or behind a login code, which is valid only for signing in."""
        token = secret.removeprefix(SESSION_PREFIX)
        if is_session_token(token):  # from single sign-on, so every node knows it
            user = self._by_token(peer, [f"{_SCHEME} {token}"], takes_password=False)
            return msgspec.structs.replace(user, origin=f"{peer} (dashboard)")

        if secret.startswith(SESSION_PREFIX):
            caller, problem = self.sessions.find(secret), "the dashboard session has ended"
        else:
            caller = self.sessions.redeem_code(secret) if _is_sign_in(request) else None
            problem = "the login link has expired or was already used"
        if caller is None:
            raise self._failed(peer, UnauthorizedError(problem, hint="run `orca web` for a new login link"))
        if (error := self.revocation_error(caller)) is not None:
            raise error
        return msgspec.structs.replace(caller, origin=f"{peer} (dashboard)")

    def _token_required(self, peer: Peer, reason: str, hint: str) -> OrcaError:
        return self._failed(peer, UnauthorizedError(f"an API token is required: {reason}", hint=hint))

    def _failed(self, peer: Peer, error: UnauthorizedError) -> OrcaError:
        if self.limiter.fail(peer.forwarded_for or peer.address or str(peer), self._now()):
            return error
        return RateLimitedError("too many failed authentication attempts from this address; retry in a few seconds")

    def revocation_watcher(self, caller: Caller) -> RevocationWatcher:
        """Return a function that waits until the token or session of `caller` ends, or it loses a project."""
        projects = caller.visible_projects

        async def ended() -> OrcaError:
            if not caller.is_revocable:
                await trio.sleep_forever()
            while (error := self.revocation_error(caller)) is None:
                # A stream that follows a preview must not go on with a later project of that name.
                if not all(map(caller.can_access, projects)):
                    return ForbiddenError("another project has taken the name of a preview; repeat the request")
                await trio.sleep(RECHECK_S)  # an expiry sends no event
            return error

        return ended

    def revocation_error(self, caller: Caller) -> OrcaError | None:
        """Return an error if the token or session of `caller` is no longer valid, otherwise None."""
        if caller.session is not None and not self.sessions.is_open(caller.session):
            return UnauthorizedError("the dashboard session has ended")
        if caller.token is not None and self.tokens.grant(caller.token) is None:
            return UnauthorizedError(f"access denied for {caller.actor}: the token was revoked or has expired")
        return None


class ConnectionAuth(Protocol):
    """Authenticates the requests of one connection."""

    peer: Peer

    def check(self, request: Request) -> None:
        """Begin a request, and update `peer` for it. Raises ForbiddenError for a cross-site browser request."""
        ...

    async def identify(self, request: Request) -> Caller:
        """Return the caller. Raises UnauthorizedError, RateLimitedError or ForbiddenError."""
        ...

    def revocation_watcher(self, caller: Caller) -> RevocationWatcher:
        """Return a function that waits until the caller loses access."""
        ...


class ClientAuth:
    """Authenticates a client's TCP or unix socket connection. `connection` is the accepted socket."""

    def __init__(
        self,
        trust: Authenticator,
        peer: Peer,
        guard: Callable[[], BrowserGuard] | None = None,
        connection: trio.socket.SocketType | None = None,
    ) -> None:
        self._connection = connection
        self._api_port: int | None = None
        if connection is not None and peer.kind is PeerKind.TCP:
            self._api_port = connection.getsockname()[1]
        self._trust = trust
        self.peer = peer
        self._guard = guard
        self._proxy_evidence = ""

    def check(self, request: Request) -> None:
        """Begin a request, and update `peer` for it. Raises ForbiddenError for a cross-site browser request."""
        # A proxy sends the requests of many clients on one connection, so the address is read for each.
        sender = self.peer.address or "127.0.0.1"
        client = client_address(request, sender, self._trust.trusted_proxies)
        self.peer = msgspec.structs.replace(self.peer, forwarded_for="" if client == sender else client)

        # The evidence is kept: a later request without it still comes from the same proxy.
        if not self._proxy_evidence:
            self._proxy_evidence = forwarding_evidence(request, self._api_port)

        if self._guard is not None:
            self._guard().check(request)

    def mark_relayed(self) -> None:
        """Require a token: the connecting process forwards the requests of others."""
        self.peer = msgspec.structs.replace(self.peer, local=RELAYED)

    async def identify(self, request: Request) -> Caller:
        """Return the caller; see `Authenticator.identify`."""
        if request.header(RELAY_HEADER) is not None:
            self.mark_relayed()
            raise UnauthorizedError("this connection now requires an API token")  # a confirmation, so not throttled
        if self._trust.needs_lookup(self.peer, request):
            local = await self._look_up_process()
            self._trust.local_access.remember_doubt(local, has_forwarded=bool(self._proxy_evidence))
            self.peer = msgspec.structs.replace(self.peer, local=local)

        if self._proxy_evidence and self.peer.local is not RELAYED:
            denial = f"a proxy has passed the request on ({self._proxy_evidence})"
            self.peer = msgspec.structs.replace(self.peer, local=LocalClient(user="", denial=denial, is_relay=True))

        await self._trust.wait_for_session(request)
        await self._trust.fetch_session(request)
        return self._trust.identify(self.peer, request)

    async def _look_up_process(self) -> LocalClient:
        if self._connection is None:
            return UNIDENTIFIED
        if self.peer.kind is PeerKind.UNIX:
            return await self._trust.local_access.identify_unix(self._connection, self.peer.pid, self.peer.uid)
        return await self._trust.local_access.identify(self._connection)

    def revocation_watcher(self, caller: Caller) -> RevocationWatcher:
        """Return a function that waits until the caller loses access."""
        return self._trust.revocation_watcher(caller)


class DelegatedAuth:
    """Authenticates a helper process as `caller`, for as long as that caller has access."""

    def __init__(self, trust: Authenticator, caller: Caller) -> None:
        self._trust = trust
        self._caller = caller
        self.peer = Peer(kind=PeerKind.UNIX, uid=os.getuid())

    def check(self, request: Request) -> None:
        """Do nothing: the client is not a browser."""

    async def identify(self, request: Request) -> Caller:
        """Return the caller that the process acts for."""
        if (error := self._trust.revocation_error(self._caller)) is not None:
            raise error
        return self._caller

    def revocation_watcher(self, caller: Caller) -> RevocationWatcher:
        """Return a function that waits until the caller loses access."""
        return self._trust.revocation_watcher(caller)


class ForwardedAuth:
    """Authenticates requests that another node forwards; see `forwarded_identity.py`."""

    def __init__(self, trust: Authenticator, node: NodeId, passport: ForwardedIdentity) -> None:
        self._trust = trust
        self._node = node
        self._passport = passport
        self.peer = Peer(kind=PeerKind.NODE, address=node)

    def check(self, request: Request) -> None:
        """Do nothing: the client is not a browser."""

    async def identify(self, request: Request) -> Caller:
        """Return the original caller, verified against this node's state."""
        token = self._passport.token
        return verify_identity(self._passport, self._node, None if token is None else self._trust.tokens.grant(token))

    def revocation_watcher(self, caller: Caller) -> RevocationWatcher:
        """Return a function that waits until the caller loses access."""
        return self._trust.revocation_watcher(caller)


def is_for_git(request: Request) -> bool:
    """Return whether this is a git request, which can send a token only as a password.

    Other routes reject passwords, because browsers resend them automatically.
    """
    return request.segments[:2] == ("v1", "git")


def _is_sign_in(request: Request) -> bool:
    return request.method == "POST" and request.segments == ("v1", "session")


def _authorizations(request: Request) -> list[str]:
    return [value for name, value in request.headers if name == "authorization"]


def _dashboard_secret(request: Request, authorizations: list[str]) -> str:
    """Return the session secret or login code in `request`, or an empty string.

    A browser cannot add headers to a WebSocket handshake, so it offers its session as a subprotocol.
    """
    if len(authorizations) == 1:
        scheme, _, text = authorizations[0].partition(" ")
        return text if scheme.lower() == _SCHEME and text.startswith((SESSION_PREFIX, CODE_PREFIX)) else ""
    if authorizations:
        return ""
    offered = (one.strip() for one in (request.header("sec-websocket-protocol") or "").split(","))
    return next((one for one in offered if one.startswith(SESSION_PREFIX)), "")


def _password(text: str) -> str:
    """Return the token in a base64 `name:password` (RFC 7617); it may be either part."""
    try:
        name, _, password = base64.b64decode(text, validate=True).decode("ascii").partition(":")
    except binascii.Error, UnicodeDecodeError:
        return ""
    return name if parse_api_token(name) is not None else password


def is_loopback(address: str) -> bool:
    """Return whether `address` is a loopback address, including an IPv4-mapped one."""
    try:
        found = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return False
    if isinstance(found, ipaddress.IPv6Address) and found.ipv4_mapped is not None:
        return found.ipv4_mapped.is_loopback
    return found.is_loopback
