"""Single sign-on: `/v1/sso`."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consensus.state.commands.sso import PutSsoRule, RemoveSso, RemoveSsoRule
from node.api.permissions import ADMIN, PUBLIC, VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery, RevokeQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.api.token_management import ApiTokens
from node.cluster.endpoints.secrets import forward_to_member
from node.cluster.secrets import SecretControl
from node.cluster.sso.operations import SingleSignOn
from node.cluster.sso.validation import checked_principal
from node.cluster.sso.views import dashboard_urls
from orca.errors import (
    ForbiddenError,
    InvalidRequestError,
    NotAvailableError,
    NotFoundError,
    RateLimitedError,
    UnauthorizedError,
)
from orca.model.access.sessions import SessionReply
from orca.model.access.sso import (
    AuthorizationReply,
    SignInOptionsReply,
    SignInReply,
    SignInRequest,
    SsoReply,
    SsoRuleRequest,
    SsoSettingsRequest,
)

_VARIABLES: Final = {"principal": "`group:NAME` or `email:ADDRESS`", "user": "the user's ID or name"}
_route: Final = partial(route, tag="access", variables=_VARIABLES)
_change: Final = partial(_route, errors=CHANGE_ERRORS)
_admin: Final = partial(Permission, ADMIN, Scope.CLUSTER)
_DryRun = Annotated[bool, Meta(description="Only return what the change would do")]


class ChangeQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of a change whose request ID is in its body."""

    dry_run: _DryRun = False


class RemovalQuery(RevokeQuery, frozen=True):
    """Query parameters of a change without a body."""

    dry_run: _DryRun = False


class UserRemovalQuery(RemovalQuery, frozen=True):
    """Query parameters of the revocation of a user."""

    all: Annotated[bool, Meta(description="Also end their API tokens and join tokens, and all that those made")] = False


class AuthorizationQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of the start of a sign-in."""

    redirect_uri: Annotated[str, Meta(description="one of the redirect URIs that `orca sso` lists")]


@dataclass(frozen=True)
class SsoEndpoints:
    """Routes that configure single sign-on, and sign users in and out."""

    sso: SingleSignOn
    secrets: SecretControl
    tokens: ApiTokens

    @_route("GET", "/v1/sso", _admin(), summary="Show the settings, rules and users of single sign-on")
    async def get_sso(self, _call: Call[ReadQuery, NoBody]) -> SsoReply:
        return self.sso.describe()

    @_change("PUT", "/v1/sso", _admin(action="put_sso"), summary="Turn single sign-on on, or replace its settings")
    async def put_sso(self, call: Call[ChangeQuery, SsoSettingsRequest]) -> SsoReply:
        is_dry_run = call.query.dry_run
        reply = await forward_to_member(
            call, self.secrets, lambda member: member.about_sso.configure(call.body, is_dry_run=is_dry_run)
        )
        if reply is not None:
            return reply

        stamp = self.sso.proposer.stamp(call.author, call.body.request_id)
        return await self.sso.configure(call.body, stamp, is_dry_run=is_dry_run)

    @_change("DELETE", "/v1/sso", _admin(action="remove_sso"), summary="Turn single sign-on off, and revoke its users")
    async def remove_sso(self, call: Call[RemovalQuery, NoBody]) -> SsoReply:
        stamp = self.sso.proposer.stamp(call.author, call.query.request_id)
        return await self.sso.change(RemoveSso(**stamp), is_dry_run=call.query.dry_run)

    @_change("POST", "/v1/sso/rules", _admin(action="put_sso_rule"), summary="Grant a role to a group or an address")
    async def put_sso_rule(self, call: Call[ChangeQuery, SsoRuleRequest]) -> SsoReply:
        stamp = self.sso.proposer.stamp(call.author, call.body.request_id)
        rule = msgspec.structs.replace(call.body.rule, principal=checked_principal(call.body.rule.principal))
        return await self.sso.change(PutSsoRule(**stamp, rule=rule), is_dry_run=call.query.dry_run)

    @_change("DELETE", "/v1/sso/rules/{principal}", _admin(action="remove_sso_rule"), summary="Remove a sign-in rule")
    async def remove_sso_rule(self, call: Call[RemovalQuery, NoBody]) -> SsoReply:
        stamp = self.sso.proposer.stamp(call.author, call.query.request_id)
        command = RemoveSsoRule(**stamp, principal=checked_principal(call.path["principal"]))
        return await self.sso.change(command, is_dry_run=call.query.dry_run)

    @_change(
        "DELETE",
        "/v1/sso/users/{user}",
        _admin(action="revoke_sso_user"),
        summary="End a user's sessions, disable their webhooks, and list or end their tokens",
    )
    async def revoke_sso_user(self, call: Call[UserRemovalQuery, NoBody]) -> SsoReply:
        stamp = self.sso.proposer.stamp(call.author, call.query.request_id)
        user = call.path["user"].removeprefix("sso:").lower()
        return await self.sso.revoke(user, stamp, ends_all=call.query.all, is_dry_run=call.query.dry_run)

    @_route("GET", "/v1/sso/options", PUBLIC, summary="List the addresses at which the dashboard has single sign-on")
    async def get_sign_in_options(self, _call: Call[NoQuery, NoBody]) -> SignInOptionsReply:
        state = self.sso.proposer.state
        return SignInOptionsReply(dashboard_urls=() if state.settings.sso is None else dashboard_urls(state))

    @_route(
        "GET",
        "/v1/sso/authorization",
        PUBLIC,
        summary="Begin a sign-in: get the provider's URL",
        errors=(NotFoundError, NotAvailableError, RateLimitedError),
    )
    async def begin_sign_in(self, call: Call[AuthorizationQuery, NoBody]) -> AuthorizationReply:
        return await self.sso.begin(call.query.redirect_uri, call.caller.origin)

    @_route(
        "POST",
        "/v1/sso/session",
        Permission(None, Scope.SHARED, action="sign_in"),
        summary="Finish a sign-in, on any node: exchange the provider's code for an API token",
        status=201,
        body_bytes_max=16 * 1024,
        errors=(UnauthorizedError, ForbiddenError, RateLimitedError, *CHANGE_ERRORS),
    )
    async def finish_sign_in(self, call: Call[NoQuery, SignInRequest]) -> SignInReply:
        settings, identity = await self.sso.authenticate(call.body, call.caller.origin)
        actor = self.sso.actor_of(settings, identity)
        call.caller = msgspec.structs.replace(call.caller, actor=actor)  # a denial names the user
        return await self.sso.open_session(settings, identity, call.caller.origin)

    @_change(
        "DELETE",
        "/v1/sso/session",
        Permission(VIEWER, Scope.SHARED, action="revoke_api_token"),
        summary="Sign out: revoke the caller's own session on every node",
    )
    async def sign_out(self, call: Call[RevokeQuery, NoBody]) -> SessionReply:
        caller = call.caller
        if caller.token is None or caller.role is None or not caller.actor.startswith("sso:"):
            raise InvalidRequestError("this request does not belong to a session of single sign-on")
        await self.tokens.revoke(caller.token, request_id=call.query.request_id, by=call.author)
        return SessionReply(actor=caller.actor, role=caller.role, projects=caller.projects)
