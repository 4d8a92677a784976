"""Configure single sign-on, and sign users in."""

import base64
import hashlib
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager, suppress
from typing import Final

from msgspec.structs import replace

from consensus.state.apply import apply
from consensus.state.commands.sso import PutSso, RevokeSsoUser, SignIn, SsoCommand
from consensus.state.handlers.access.sso import PRINCIPALS_MAX
from consensus.state.handlers.results_and_validation import NAME_MAX
from consensus.state.queries.access.sso_access import access_for
from consensus.state.queries.access.sso_users import name_for, stored_names
from node.api.auth_throttle import FailureLimiter, client_key
from node.cluster.secrets.encryption_interface import Vault
from node.cluster.sso import views
from node.cluster.sso.denial import no_access_error
from node.cluster.sso.identity import Identity
from node.cluster.sso.validation import checked_settings
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer, Stamp, raise_if_rejected
from orca.errors import (
    InvalidRequestError,
    NotAvailableError,
    NotFoundError,
    NotLeaderError,
    ProposalLostError,
    RateLimitedError,
    UnauthorizedError,
)
from orca.model.access.api_token import SECRET_BYTES, SESSION_ID_PREFIX, make_api_token
from orca.model.access.roles_and_ca_states import Author
from orca.model.access.sso import (
    AuthorizationReply,
    SignInReply,
    SignInRequest,
    SsoReply,
    SsoSettings,
    SsoSettingsRequest,
    redirect_uris_of,
)
from orca.model.ids import LogIndex, SecretId, TokenId
from orca.model.secrets.references import SSO_CLIENT_SECRET

CONCURRENT_MAX: Final = 32
CONCURRENT_PER_ADDRESS_MAX: Final = 8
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
        self._in_progress: Counter[str] = Counter()

    def describe(self) -> SsoReply:
        """Return the settings, rules and users."""
        return views.describe(self.proposer.state, self._reader.observation())

    async def change(self, command: SsoCommand, *, is_dry_run: bool = False) -> SsoReply:
        """Commit `command`, or only apply it to a copy of the state. Return the result, and whose access it ends."""
        await self._reader.catch_up()
        before = self.proposer.state.freeze()
        after = views.copy_of(before)
        outcome = apply(after, LogIndex(before.revision + 1), command)

        if is_dry_run:
            raise_if_rejected(outcome)
        else:
            await self.proposer.commit(command)
            with suppress(NotAvailableError):  # the change is made, and the copy is then the best account of it
                await self._reader.catch_up()
                after = self.proposer.state

        revoked = command.user if isinstance(command, RevokeSsoUser) else ""
        return views.describe_change(before, after, self._reader.observation(), revoked)

    async def revoke(self, user: str, stamp: Stamp, *, ends_all: bool, is_dry_run: bool) -> SsoReply:
        """Revoke the user with this ID, name or address. Raises NotFoundError, or ConflictError if several have it."""
        await self._reader.catch_up()
        name = views.find_user(self.proposer.state, user)

        # The handler rejects an unknown user, unless this is the retry of the request that removed them.
        command = RevokeSsoUser(**stamp, user=name or user, ends_all=ends_all)
        return await self.change(command, is_dry_run=is_dry_run)

    async def configure(self, request: SsoSettingsRequest, stamp: Stamp, *, is_dry_run: bool = False) -> SsoReply:
        """Store the settings, if the provider responds. Raises InvalidRequestError or NotAvailableError."""
        from node.cluster.sso import provider

        settings = checked_settings(request.settings)
        metadata = await provider.discover(settings)
        settings = replace(settings, issuer=metadata.issuer)  # as its tokens spell it, with or without a final slash

        secret = request.client_secret.encode()
        if request.keeps_secret:
            if secret:
                raise InvalidRequestError("`client_secret` must be empty with `keeps_secret`")
            secret = await self._stored_secret(settings.issuer)

        key_version, ciphertext = self._vault.seal(SSO_CLIENT_SECRET, secret)
        command = PutSso(**stamp, settings=settings, key_version=key_version, ciphertext=ciphertext)
        return await self.change(command, is_dry_run=is_dry_run)

    async def _stored_secret(self, issuer: str) -> bytes:
        """Return the client secret if it is for `issuer`. Any other provider would learn it at the next sign-in."""
        await self._reader.catch_up()
        stored = self.proposer.state.settings.sso
        if stored is not None and stored.issuer == issuer:
            secret = await self._read_secret(SSO_CLIENT_SECRET)
            if self.proposer.state.settings.sso == stored:
                return secret

        raise InvalidRequestError(
            f"no client secret is stored for {issuer}", hint="enter one with `orca sso set ISSUER --client-id ID`"
        )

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

        attempt = provider.Attempt(
            settings, request.redirect_uri, request.secret, frozenset(self.proposer.state.sso_rules)
        )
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

    def actor_of(self, settings: SsoSettings, identity: Identity) -> str:
        """Return an authenticated user as the audit log names them."""
        return "sso:" + name_for(self.proposer.state, settings.issuer, _subject_of(identity), identity.name)

    async def open_session(self, settings: SsoSettings, identity: Identity, origin: str) -> SignInReply:
        """Open a session for an authenticated user. Raises ForbiddenError if no rule matches."""
        state = self.proposer.state
        subject = _subject_of(identity)
        author = Author(actor=self.actor_of(settings, identity), origin=origin)
        access = access_for(state, identity.principals)
        if access is None:
            for name in stored_names(state, settings.issuer, subject, identity.name):
                if name in state.sso_users:  # the provider has taken their groups away
                    await self.proposer.commit(RevokeSsoUser(**self.proposer.stamp(author), user=name))
            raise no_access_error(identity, settings, state.sso_rules)

        # Groups without a rule are kept as far as they fit, so that a user can be moved from one rule to another.
        principals = [principal for principal in identity.principals if len(principal) <= NAME_MAX]
        principals.sort(key=lambda principal: principal not in state.sso_rules)

        token_id = SESSION_ID_PREFIX + base64.b32encode(secrets.token_bytes(5)).decode().lower()
        token = make_api_token(TokenId(token_id), secrets.token_bytes(SECRET_BYTES))
        command = SignIn(
            **self.proposer.stamp(author),
            issuer=settings.issuer,
            subject=subject,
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

        allowed = redirect_uris_of(views.dashboard_urls(self.proposer.state))
        if redirect_uri not in allowed:
            raise InvalidRequestError(f"invalid redirect URI {redirect_uri[:200]!r}; allowed: {', '.join(allowed)}")
        return settings

    @contextmanager
    def _admitted(self, origin: str) -> Generator[None]:
        """Limit the work that anonymous callers cause, so that they cannot use up the API's connections."""
        address = origin.removeprefix("tcp:").rpartition(":")[0]
        network = client_key(address)
        is_busy = (
            self._in_progress.total() >= CONCURRENT_MAX or self._in_progress[network] >= CONCURRENT_PER_ADDRESS_MAX
        )
        if is_busy or not self._limiter.fail(address, self.proposer.clock.now()):
            raise RateLimitedError("too many sign-in attempts; retry in a few seconds")

        self._in_progress[network] += 1
        try:
            yield
        finally:
            self._in_progress[network] -= 1
            if not self._in_progress[network]:
                del self._in_progress[network]


def _subject_of(identity: Identity) -> str:
    """Return the subject to store: its hash, if the provider exceeds what OpenID Connect and the state allow."""
    if 0 < len(identity.subject) <= NAME_MAX and identity.subject.isprintable():
        return identity.subject
    return hashlib.sha256(identity.subject.encode(errors="surrogatepass")).hexdigest()
