"""Join token format: `orca-<CA fingerprint>-<id>-<secret>`. No I/O."""

import base64
import hashlib
import re
from typing import Final

import msgspec

from orca.model.ids import TokenId

TOKEN_ENV: Final = "ORCA_JOIN_TOKEN"  # noqa: S105 - the name of a variable
_PATTERN: Final = re.compile(r"orca-([a-z2-7]{26})-([a-z2-7]{8,12})-([a-z2-7]{26})")


class JoinToken(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed join token. The cluster stores only a hash of the secret."""

    fingerprint: str
    id: TokenId
    secret: str

    def text(self) -> str:
        """Return the full token."""
        return f"orca-{self.fingerprint}-{self.id}-{self.secret}"

    def __repr__(self) -> str:
        return f"JoinToken(id={self.id})"

    @property
    def secret_hash(self) -> bytes:
        """The hash that the cluster stores."""
        return hash_secret(self.secret)


class JoinOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Arguments of `orca join`: peer addresses (HOST or HOST:PORT) and the token."""

    peers: tuple[str, ...]
    token: str

    def __repr__(self) -> str:
        return f"JoinOptions(peers={self.peers})"


def hash_secret(secret: str) -> bytes:
    """Return the SHA-256 of a token's secret, which is random enough to need no salt."""
    return hashlib.sha256(secret.encode()).digest()


def short_fingerprint(fingerprint: str) -> str:
    """Convert a CA's hex SHA-256 fingerprint to the short form used in tokens."""
    return encode_random(bytes.fromhex(fingerprint)[:16])


def encode_random(content: bytes) -> str:
    """Encode `content` in unpadded lowercase base32."""
    return base64.b32encode(content).decode().rstrip("=").lower()


def parse_join_token(text: str) -> JoinToken:
    """Parse a join token. Raises ValueError without quoting `text`, which may contain most of a secret."""
    found = _PATTERN.fullmatch(text.strip())
    if found is None:
        raise ValueError(
            f"invalid join token ({len(text.strip())} characters): expected orca-CA-ID-SECRET in lowercase "
            "letters and digits, as printed by `orca token create`"
        )
    return JoinToken(fingerprint=found[1], id=TokenId(found[2]), secret=found[3])
