"""Single sign-on with OpenID Connect: its settings, its access rules and its API bodies."""

import enum
import re
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import ProjectName, RequestId
from orca.model.observation import Observation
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

    `dashboard_urls` are the origins to which the provider may send a browser back, besides the dashboard's domain.
    `scopes` are requested besides `openid`, `email` and `profile`. `ca_pem` replaces the system's trust store for
    connections to the provider.
    """

    issuer: _Url
    client_id: _Name
    dashboard_urls: Annotated[tuple[_Url, ...], Meta(max_length=32)] = ()
    scopes: Annotated[tuple[_Name, ...], Meta(max_length=32)] = ()
    groups_claim: _Name = "groups"
    ca_pem: Annotated[str, Meta(max_length=64 * 1024)] = ""
    session_ttl_s: int = SESSION_TTL_S


def redirect_uris_of(dashboard_urls: tuple[str, ...]) -> tuple[str, ...]:
    """Return the redirect URIs to register at the provider. No other is ever used."""
    return (*(url + DASHBOARD_REDIRECT_PATH for url in dashboard_urls), CLI_REDIRECT_URI)


class SsoRule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Grants a role to `principal`, which is `group:NAME` or `email:ADDRESS`. Empty `projects` means all."""

    principal: _Name
    role: ApiRole
    projects: Annotated[tuple[ProjectName, ...], Meta(max_length=100)] = ()


class SsoSettingsRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Replaces the settings. `client_secret` is empty for a public client, and is never returned.

    With `keeps_secret`, it must be empty, and the stored secret stays. The issuer cannot change then.
    """

    settings: SsoSettings
    client_secret: Annotated[str, Meta(max_length=4096)]
    keeps_secret: bool = False
    request_id: RequestId | None = None


class SsoRuleRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Adds a rule, or replaces the one for the same principal."""

    rule: SsoRule
    request_id: RequestId | None = None


class SsoUserView(msgspec.Struct, frozen=True, kw_only=True):
    """A user who has signed in, with the number of sessions that are still valid.

    `subject` is their ID at the provider. It is empty if they last signed in before the upgrade to 0.5.0.
    """

    name: str
    role: ApiRole
    projects: tuple[ProjectName, ...]
    signed_in_at_ms: WallMs
    sessions: int
    id: str = ""
    subject: str = ""
    former_names: tuple[str, ...] = ()


class FormerUserView(msgspec.Struct, frozen=True, kw_only=True):
    """A user who was revoked or has lost their rule, but still has credentials."""

    name: str
    id: str
    subject: str


class CredentialKind(enum.Enum):
    """A means of access. A `node` has joined with the user's join token."""

    SESSION = "session"
    API_TOKEN = "api_token"  # noqa: S105 - a kind
    JOIN_TOKEN = "join_token"  # noqa: S105 - a kind
    WEBHOOK = "webhook"
    NODE = "node"


class SsoCredential(msgspec.Struct, frozen=True, kw_only=True):
    """Something that gives `user` access. `created_by` is that user, or a token that goes back to them."""

    kind: CredentialKind
    id: str
    name: str
    user: str
    created_by: str


class SsoReply(msgspec.Struct, frozen=True, kw_only=True):
    """The state of single sign-on. `settings` is null while it is off.

    `credentials` omits sessions. `dashboard_urls` and `redirect_uris` include the dashboard's domain. After a change or
    its dry run, `ended` has what stops working, and `remaining` what those who lose access or the admin role keep.
    """

    observation: Observation
    settings: SsoSettings | None
    rules: tuple[SsoRule, ...]
    users: tuple[SsoUserView, ...]
    former_users: tuple[FormerUserView, ...] = ()
    credentials: tuple[SsoCredential, ...] = ()
    dashboard_urls: tuple[str, ...] = ()
    redirect_uris: tuple[str, ...] = ()
    ended: tuple[SsoCredential, ...] = ()
    remaining: tuple[SsoCredential, ...] = ()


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
