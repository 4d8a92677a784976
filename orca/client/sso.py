"""API calls for single sign-on."""

from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.access.sessions import SessionReply
from orca.model.access.sso import (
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

    async def show(self, *, is_fresh: bool = False) -> SsoReply:
        """Return the settings, rules and users. With `is_fresh`, the node first catches up with the leader."""
        target = target_of("/v1/sso", (("consistency", "linearizable" if is_fresh else None),))
        return await self._call("GET", target, SsoReply)

    async def configure(self, request: SsoSettingsRequest, *, is_dry_run: bool = False) -> SsoReply:
        """Turn single sign-on on, or replace its settings."""
        return await self._change("PUT", "/v1/sso", request, is_dry_run=is_dry_run)

    async def turn_off(self, *, is_dry_run: bool = False) -> SsoReply:
        """Turn single sign-on off, and revoke its users."""
        return await self._change("DELETE", "/v1/sso", is_dry_run=is_dry_run)

    async def allow(self, rule: SsoRule, *, is_dry_run: bool = False) -> SsoReply:
        """Add or replace a rule."""
        return await self._change("POST", "/v1/sso/rules", SsoRuleRequest(rule=rule), is_dry_run=is_dry_run)

    async def remove_rule(self, principal: str, *, is_dry_run: bool = False) -> SsoReply:
        """Remove a rule."""
        return await self._change("DELETE", f"/v1/sso/rules/{quote(principal, safe='')}", is_dry_run=is_dry_run)

    async def revoke(self, user: str, *, ends_all: bool = False, is_dry_run: bool = False) -> SsoReply:
        """End a user's sessions and disable their webhooks. With `ends_all`, also end their tokens."""
        target = target_of(f"/v1/sso/users/{quote(user, safe='')}", (("all", ends_all or None),))
        return await self._change("DELETE", target, is_dry_run=is_dry_run)

    async def _change(
        self, method: str, target: str, request: SsoSettingsRequest | SsoRuleRequest | None = None, *, is_dry_run: bool
    ) -> SsoReply:
        if is_dry_run:
            return await self._call(method, target_of(target, (("dry_run", True),)), SsoReply, request)
        return await self._write(method, target, SsoReply, request)

    async def identity(self) -> SessionReply:
        """Return the caller's name and rights, however it has authenticated."""
        return await self._call("GET", "/v1/session", SessionReply)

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
