"""API token format: `orca-api-<id>-<secret>`. No I/O.

The ID is public and the secret is 32 random bytes. The client registers only the ID and the secret's SHA-256, so no
node stores the secret or sees it before its first use.
"""

import base64
import hashlib
import re
from typing import Final, NamedTuple

from orca.model.ids import TokenId

PREFIX: Final = "orca-api-"
SECRET_BYTES: Final = 32
SESSION_ID_PREFIX: Final = "session"
"""Starts the ID of a token from single sign-on, which can thus be recognized after its record is gone."""
_TOKEN: Final = re.compile(r"orca-api-(?P<id>[a-z2-7]{4,32})-(?P<secret>[a-z2-7]{52})")


class ApiToken(NamedTuple):
    """A parsed token. `secret` is in its text form."""

    id: TokenId
    secret: str

    @property
    def text(self) -> str:
        """The full token. Show it once and never store it."""
        return f"{PREFIX}{self.id}-{self.secret}"

    @property
    def secret_hash(self) -> bytes:
        """The hash that the cluster stores. 256 random bits need no salt or slow hash."""
        return hashlib.sha256(self.secret.encode()).digest()


def make_api_token(name: TokenId, random_bytes: bytes) -> ApiToken:
    """Build the token with ID `name` from `SECRET_BYTES` random bytes."""
    assert len(random_bytes) == SECRET_BYTES, f"a secret has {SECRET_BYTES} bytes, not {len(random_bytes)}"
    return ApiToken(name, base64.b32encode(random_bytes).decode().rstrip("=").lower())


def is_session_token(text: str) -> bool:
    """Return whether `text` has the form of a token from single sign-on."""
    return text.startswith(PREFIX + SESSION_ID_PREFIX)


def parse_api_token(text: str) -> ApiToken | None:
    """Parse `text`, or return None if it is not an API token."""
    found = _TOKEN.fullmatch(text)
    return None if found is None else ApiToken(TokenId(found["id"]), found["secret"])
