"""Configure single sign-on, and sign users in."""

import base64
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from consensus.state.commands.sso import PutSso, RevokeSsoUser, SignIn, SsoCommand
from consensus.state.handlers.results_and_validation import NAME_MAX
from consensus.state.handlers.sso import PRINCIPALS_MAX
from consensus.state.sso_access import access_for
from node.api.auth_throttle import FailureLimiter
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.sso.denial import no_access_error
from node.cluster.sso.identity import Identity
from node.cluster.sso.validation import checked_settings
from node.core.proposer import Proposer, Stamp
from node.core.state_freshness import StateReader
from orca.errors import (
    InvalidRequestError,
    NotAvailableError,
    NotFoundError,
    NotLeaderError,
    ProposalLostError,
    RateLimitedError,
    UnauthorizedError,
)
from orca.model.api_token import SECRET_BYTES, SESSION_ID_PREFIX, make_api_token
from orca.model.ids import SecretId, TokenId
from orca.model.roles_and_ca_states import Author
from orca.model.secrets import SSO_CLIENT_SECRET
from orca.model.sso import (
    AuthorizationReply,
    SignInReply,
    SignInRequest,
    SsoReply,
    SsoSettings,
    SsoSettingsRequest,
    SsoUserView,
)

CONCURRENT_MAX: Final = 32
BURST: Final = 100
"""Requests per address. A sign-in takes two, and a whole team may share the address of a proxy."""


class SingleSignOn:
    """The operations behind `/v1/sso`. `read_secret` also works on a worker, which has no data key."""

    def __init__(
        self, proposer: Proposer, reader: StateReader, vault: Vault, read_secret: Callable[[SecretId], Awaitable[bytes]]
    ) -> None:
        self.proposer = proposer
        self._reader = reader
        self._vault = vault
        self._read_secret = read_secret
        self._limiter = FailureLimiter(proposer.clock.now(), burst=BURST)
        self._in_progress = 0

    def describe(self) -> SsoReply:
        """Return the settings, rules and users."""
        state = self.proposer.state
        now_ms = self.proposer.clock.wall()
        sessions = Counter(token.user for token in state.api_tokens.values() if not token.is_expired(now_ms))

        users = []
        for name, user in sorted(state.sso_users.items()):
            access = access_for(state, user.principals)
            assert access is not None, "a user is removed together with their last rule"
            view = SsoUserView(
                name=name,
                role=access.role,
                projects=access.projects,
                signed_in_at_ms=user.signed_in_at_ms,
                sessions=sessions[name],
            )
            users.append(view)

        rules = tuple(rule for _, rule in sorted(state.sso_rules.items()))
        observation = self._reader.observation()
        return SsoReply(observation=observation, settings=state.settings.sso, rules=rules, users=tuple(users))

    async def change(self, command: SsoCommand) -> SsoReply:
        """Commit `command` and return the result."""
        await self.proposer.commit(command)
        with suppress(NotAvailableError):
            await self._reader.catch_up()
        return self.describe()

    async def configure(self, request: SsoSettingsRequest, stamp: Stamp) -> SsoReply:
        """Store the settings, if the provider responds. Raises InvalidRequestError or NotAvailableError."""
        from node.cluster.sso import provider

        settings = checked_settings(request.settings)
        metadata = await provider.discover(settings)
        settings = replace(settings, issuer=metadata.issuer)  # as its tokens spell it, with or without a final slash

        key_version, ciphertext = self._vault.seal(SSO_CLIENT_SECRET, request.client_secret.encode())
        return await self.change(PutSso(**stamp, settings=settings, key_version=key_version, ciphertext=ciphertext))

    async def begin(self, redirect_uri: str, origin: str) -> AuthorizationReply:
        """Begin a sign-in for the client at `origin`. Nothing is stored."""
        settings = self._settings_for(redirect_uri)
        from node.cluster.sso import provider

        secret = secrets.token_hex(SECRET_BYTES)
        attempt = provider.Attempt(settings, redirect_uri, secret, frozenset(self.proposer.state.sso_rules))
        with self._admitted(origin):
            url = await provider.authorization_url(attempt)
        return AuthorizationReply(url=url, state=attempt.derive("state"), secret=attempt.secret)

    async def authenticate(self, request: SignInRequest, origin: str) -> tuple[SsoSettings, Identity]:
        """Return the settings that were used, and the user to whom the provider gave the code."""
        settings = self._settings_for(request.redirect_uri)
        from node.cluster.sso import provider

        attempt = provider.Attempt(settings, request.redirect_uri, request.secret, frozenset(self.proposer.state.sso_rules))
        with self._admitted(origin):
            if request.state != attempt.derive("state"):
                raise UnauthorizedError("this response belongs to another sign-in", hint="sign in again")

            # A code works only once, so find out first whether the cluster can store a session.
            await self._reader.catch_up()
            client_secret = await self._read_secret(SSO_CLIENT_SECRET)
            if self.proposer.state.settings.sso != settings:  # the secret may be another provider's
                raise UnauthorizedError("the settings of single sign-on have just changed", hint="sign in again")

            now_s = self.proposer.clock.wall() // 1000
            return settings, await provider.authenticate(attempt, request.code, client_secret.decode(), now_s)

    async def open_session(self, settings: SsoSettings, identity: Identity, origin: str) -> SignInReply:
        """Open a session for an authenticated user. Raises ForbiddenError if no rule matches."""
        state = self.proposer.state
        stamp = self.proposer.stamp(Author(actor=f"sso:{identity.name}", origin=origin))
        access = access_for(state, identity.principals)
        if access is None:
            if identity.name in state.sso_users:  # the provider has taken their groups away
                await self.proposer.commit(RevokeSsoUser(**stamp, user=identity.name))
            raise no_access_error(identity, settings, state.sso_rules)

        # Groups without a rule are kept as far as they fit, so that a user can be moved from one rule to another.
        principals = [principal for principal in identity.principals if len(principal) <= NAME_MAX]
        principals.sort(key=lambda principal: principal not in state.sso_rules)

        token_id = SESSION_ID_PREFIX + base64.b32encode(secrets.token_bytes(5)).decode().lower()
        token = make_api_token(TokenId(token_id), secrets.token_bytes(SECRET_BYTES))
        command = SignIn(
            **stamp,
            issuer=settings.issuer,
            user=identity.name,
            principals=tuple(principals[:PRINCIPALS_MAX]),
            token=token.id,
            secret_hash=token.secret_hash,
        )
        try:
            await self.proposer.commit(command)
        except (NotLeaderError, ProposalLostError) as error:  # clients would retry these, but the code is spent
            raise NotAvailableError(f"cannot store the session: {error.message}", hint="sign in again") from error

        ttl_s = settings.session_ttl_s
        return SignInReply(
            token=token.text, actor=command.actor, role=access.role, projects=access.projects, ttl_s=ttl_s
        )

    def _settings_for(self, redirect_uri: str) -> SsoSettings:
        settings = self.proposer.state.settings.sso
        if settings is None:
            raise NotFoundError("single sign-on is off", hint="an admin can turn it on with `orca sso set`")
        if redirect_uri not in settings.redirect_uris:
            raise InvalidRequestError(
                f"invalid redirect URI {redirect_uri[:200]!r}; allowed: {', '.join(settings.redirect_uris)}"
            )
        return settings

    @contextmanager
    def _admitted(self, origin: str) -> Generator[None, None, None]:
        """Limit the work that anonymous callers cause, so that they cannot use up the API's connections."""
        address = origin.removeprefix("tcp:").rpartition(":")[0]
        if self._in_progress >= CONCURRENT_MAX or not self._limiter.fail(address, self.proposer.clock.now()):
            raise RateLimitedError("too many sign-in attempts; retry in a few seconds")

        self._in_progress += 1
        try:
            yield
        finally:
            self._in_progress -= 1
