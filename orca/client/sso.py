"""API calls for single sign-on."""

from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.session_view import SessionReply
from orca.model.sso import (
    AuthorizationReply,
    SignInReply,
    SignInRequest,
    SsoReply,
    SsoRule,
    SsoRuleRequest,
    SsoSettingsRequest,
)


class SsoCalls(CallGroup):
    """Single sign-on operations; see `NodeClient.about_sso`."""

    async def show(self) -> SsoReply:
        """Return the settings, rules and users."""
        return await self._call("GET", "/v1/sso", SsoReply)

    async def configure(self, request: SsoSettingsRequest) -> SsoReply:
        """Turn single sign-on on, or replace its settings."""
        return await self._write("PUT", "/v1/sso", SsoReply, request)

    async def turn_off(self) -> SsoReply:
        """Turn single sign-on off, and revoke its users."""
        return await self._write("DELETE", "/v1/sso", SsoReply)

    async def allow(self, rule: SsoRule) -> SsoReply:
        """Add or replace a rule."""
        return await self._write("POST", "/v1/sso/rules", SsoReply, SsoRuleRequest(rule=rule))

    async def remove_rule(self, principal: str) -> SsoReply:
        """Remove a rule."""
        return await self._write("DELETE", f"/v1/sso/rules/{quote(principal, safe='')}", SsoReply)

    async def revoke(self, user: str) -> SsoReply:
        """End a user's sessions and disable their webhooks."""
        return await self._write("DELETE", f"/v1/sso/users/{quote(user, safe='')}", SsoReply)

    async def begin(self, redirect_uri: str) -> AuthorizationReply:
        """Begin a sign-in."""
        target = target_of("/v1/sso/authorization", (("redirect_uri", redirect_uri),))
        return await self._call("GET", target, AuthorizationReply)

    async def finish(self, request: SignInRequest) -> SignInReply:
        """Exchange the provider's code for a session."""
        return await self._call("POST", "/v1/sso/session", SignInReply, request)

    async def sign_out(self) -> SessionReply:
        """Revoke the caller's own session."""
        return await self._write("DELETE", "/v1/sso/session", SessionReply)
