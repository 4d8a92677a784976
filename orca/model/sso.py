"""Single sign-on with OpenID Connect: its settings, its access rules and its API bodies."""

import re
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from orca.model.core_api_view import Observation
from orca.model.ids import ProjectName, RequestId
from orca.model.roles_and_ca_states import ApiRole
from orca.model.units import WallMs

DASHBOARD_REDIRECT_PATH: Final = "/ui/sso"
CLI_PORT: Final = 16880
CLI_REDIRECT_URI: Final = f"http://localhost:{CLI_PORT}/sso"
"""The port is fixed, because most providers compare the whole redirect URI of a client that has a secret."""
SESSION_TTL_S: Final = 12 * 3600
EMAIL: Final = re.compile(r"[A-Za-z0-9._%+'=-]{1,64}@[A-Za-z0-9.-]{1,120}")
"""Only ASCII: in lower case, some other letters would turn into those of another person's address."""

_Name = Annotated[str, Meta(max_length=255)]
_Url = Annotated[str, Meta(max_length=1000)]


class SsoSettings(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The provider, and how the cluster is registered there.

    `dashboard_urls` are the origins to which the provider may send a browser back. `scopes` are requested besides
    `openid`, `email` and `profile`. `ca_pem` replaces the system's trust store for connections to the provider.
    """

    issuer: _Url
    client_id: _Name
    dashboard_urls: Annotated[tuple[_Url, ...], Meta(max_length=32)] = ()
    scopes: Annotated[tuple[_Name, ...], Meta(max_length=32)] = ()
    groups_claim: _Name = "groups"
    ca_pem: Annotated[str, Meta(max_length=64 * 1024)] = ""
    session_ttl_s: int = SESSION_TTL_S

    @property
    def redirect_uris(self) -> tuple[str, ...]:
        """The redirect URIs to register at the provider. No other is ever used."""
        return (*(url + DASHBOARD_REDIRECT_PATH for url in self.dashboard_urls), CLI_REDIRECT_URI)


class SsoRule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Grants a role to `principal`, which is `group:NAME` or `email:ADDRESS`. Empty `projects` means all."""

    principal: _Name
    role: ApiRole
    projects: Annotated[tuple[ProjectName, ...], Meta(max_length=100)] = ()


class SsoSettingsRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces the settings. `client_secret` is empty for a public client, and is never returned."""

    settings: SsoSettings
    client_secret: Annotated[str, Meta(max_length=4096)]
    request_id: RequestId | None = None


class SsoRuleRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Adds a rule, or replaces the one for the same principal."""

    rule: SsoRule
    request_id: RequestId | None = None


class SsoUserView(msgspec.Struct, frozen=True, kw_only=True):
    """A user who has signed in, with the number of sessions that are still valid."""

    name: str
    role: ApiRole
    projects: tuple[ProjectName, ...]
    signed_in_at_ms: WallMs
    sessions: int


class SsoReply(msgspec.Struct, frozen=True, kw_only=True):
    """The state of single sign-on. `settings` is null while it is off."""

    observation: Observation
    settings: SsoSettings | None
    rules: tuple[SsoRule, ...]
    users: tuple[SsoUserView, ...]


class SignInOptionsReply(msgspec.Struct, frozen=True, kw_only=True):
    """The addresses at which the dashboard offers single sign-on; none while it is off."""

    dashboard_urls: tuple[str, ...]


class AuthorizationReply(msgspec.Struct, frozen=True, kw_only=True):
    """The start of a sign-in. Send the user to `url`, and keep `secret` until the provider returns with `state`."""

    url: str
    state: str
    secret: str


class SignInRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `redirect_uri` and `secret` with which a sign-in began, and the `state` and `code` from the provider."""

    redirect_uri: str
    secret: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$")]
    state: str
    code: Annotated[str, Meta(min_length=1)]


class SignInReply(msgspec.Struct, frozen=True, kw_only=True):
    """A new session. `token` is an API token, and is returned only once."""

    token: str
    actor: str
    role: ApiRole
    projects: tuple[ProjectName, ...]
    ttl_s: int
