"""Create and look up API tokens."""

import base64
import secrets

import msgspec

from orca.client import NodeClient
from orca.errors import AmbiguousNameError, NotFoundError
from orca.model.access.api_token import SECRET_BYTES, make_api_token
from orca.model.access.api_tokens_and_audit import ApiTokenView, CreateApiTokenRequest
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import ProjectName, TokenId

_ID_BYTES = 5


class NewApiToken(msgspec.Struct, frozen=True, kw_only=True):
    """A new API token. `token` is shown once and is stored nowhere."""

    token: str
    view: ApiTokenView


async def create_api_token(
    client: NodeClient,
    name: str,
    role: ApiRole,
    *,
    projects: tuple[ProjectName, ...] = (),
    ttl_s: int | None = None,
) -> NewApiToken:
    """Generate a token locally and register the hash of its secret.

    Raises ConflictError if the name is taken, or InvalidRequestError for an admin token with projects.
    """
    made = make_api_token(TokenId(_fresh_id()), secrets.token_bytes(SECRET_BYTES))
    request = CreateApiTokenRequest(
        id=made.id, name=name, secret_hash=made.secret_hash.hex(), role=role, projects=projects, ttl_s=ttl_s
    )
    return NewApiToken(token=made.text, view=await client.create_api_token(request))


def find_api_token(text: str, tokens: tuple[ApiTokenView, ...]) -> ApiTokenView:
    """Find a token by name, ID or value. Raises NotFoundError or AmbiguousNameError."""
    whole = text.split("-")
    wanted = whole[2] if text.startswith("orca-api-") and len(whole) == 4 else text
    found = [one for one in tokens if wanted in {one.id, one.name}]
    if len(found) > 1:
        raise AmbiguousNameError(f"{wanted!r} is the name of one API token and the ID of another; use the ID")
    if not found:
        raise NotFoundError(f"no such API token {wanted!r}", hint="see orca token ls")
    return found[0]


def _fresh_id() -> str:
    """Return eight base32 characters (40 random bits), enough to avoid collisions among 1,000 tokens."""
    return base64.b32encode(secrets.token_bytes(_ID_BYTES)).decode().lower()
