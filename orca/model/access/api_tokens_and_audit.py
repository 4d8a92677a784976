"""API bodies for API tokens and the audit log."""

from typing import Annotated

import msgspec
from msgspec import Meta

from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import LogIndex, ProjectName, RequestId, TokenId
from orca.model.observation import Observation
from orca.model.units import WallMs

_Project = Annotated[ProjectName, Meta(max_length=128)]


class ApiTokenView(msgspec.Struct, frozen=True, kw_only=True):
    """An API token, without its secret. Empty `projects` means all projects. `user` is set for a sign-in."""

    id: TokenId
    name: str
    role: ApiRole
    created_at_ms: WallMs
    created_by: str
    projects: tuple[ProjectName, ...] = ()
    expires_at_ms: WallMs | None = None
    is_expired: bool = False
    user: str = ""


class ApiTokensReply(msgspec.Struct, frozen=True, kw_only=True):
    """API tokens, sorted by name."""

    observation: Observation
    tokens: tuple[ApiTokenView, ...]


class CreateApiTokenRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Registers a client-generated token by its ID and the hex SHA-256 of its secret.

    The token has the form `orca-api-<id>-<secret>`. The secret is 32 random bytes in unpadded lowercase base32 (52
    characters), and the hash covers these characters. Without `ttl_s`, the token never expires.
    """

    id: Annotated[TokenId, Meta(pattern=r"^[a-z2-7]{4,32}$")]
    name: Annotated[str, Meta(min_length=1, max_length=128)]
    secret_hash: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}$")]
    role: ApiRole
    projects: Annotated[tuple[_Project, ...], Meta(max_length=100)] = ()
    ttl_s: Annotated[int, Meta(ge=1, le=10 * 366 * 86_400)] | None = None
    request_id: RequestId | None = None


class AuditView(msgspec.Struct, frozen=True, kw_only=True):
    """An audit record: actor, origin, action and result.

    `result` is `ok` or an error code. `count` is the number of identical records merged into this one, which has
    the time of the last. `actor_name` and `subject_name` are for display: they have names in place of IDs.
    """

    index: LogIndex
    at_ms: WallMs
    actor: str
    origin: str
    action: str
    subject: str
    result: str
    message: str = ""
    count: int = 1
    actor_name: str = ""
    subject_name: str = ""


class AuditReply(msgspec.Struct, frozen=True, kw_only=True):
    """Audit records, oldest first. For the previous page, set `before` to the first record's index."""

    observation: Observation
    records: tuple[AuditView, ...]
