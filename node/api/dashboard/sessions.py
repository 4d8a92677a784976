"""Login codes and dashboard sessions. They exist only in this node's memory, as hashes."""

import hashlib
import secrets
from collections.abc import Callable
from typing import Final

import msgspec

from node.api.caller import Caller
from orca.model.units import Instant

CODE_PREFIX: Final = "orca-login-"
SESSION_PREFIX: Final = "orca-session-"
CODE_TTL_S: Final = 120
SESSION_TTL_S: Final = 12 * 3600
PER_ACTOR_MAX: Final = 64
"""The limit is per actor, so that one caller cannot evict the sessions of another."""


class _Entry(msgspec.Struct, frozen=True):
    caller: Caller
    expires_at_s: float


class Sessions:
    """Issues secrets that stand for a caller. The authenticator also checks that the caller's token is still valid."""

    def __init__(self, now: Callable[[], Instant]) -> None:
        self._now = now
        self._codes: dict[bytes, _Entry] = {}
        self._sessions: dict[bytes, _Entry] = {}

    def create_code(self, caller: Caller) -> str:
        """Return a new login code for `caller`."""
        code = CODE_PREFIX + secrets.token_hex(16)
        self._add(self._codes, _hash(code), caller, CODE_TTL_S)
        return code

    def redeem_code(self, code: str) -> Caller | None:
        """Invalidate `code` and return its caller, or None if it is unknown, used or expired."""
        return self._unless_expired(self._codes.pop(_hash(code), None))

    def open(self, caller: Caller) -> str:
        """Open a session for `caller` and return its secret."""
        secret = SESSION_PREFIX + secrets.token_hex(32)
        key = _hash(secret)
        self._add(self._sessions, key, msgspec.structs.replace(caller, session=key), SESSION_TTL_S)
        return secret

    def find(self, secret: str) -> Caller | None:
        """Return the caller of the session with `secret`, or None if there is no such open session."""
        return self._unless_expired(self._sessions.get(_hash(secret)))

    def is_open(self, session: bytes) -> bool:
        """Return whether `session`, from `Caller.session`, is still open."""
        return self._unless_expired(self._sessions.get(session)) is not None

    def close(self, session: bytes) -> None:
        """End `session`, if it is open."""
        self._sessions.pop(session, None)

    def _unless_expired(self, entry: _Entry | None) -> Caller | None:
        return entry.caller if entry is not None and self._now() < entry.expires_at_s else None

    def _add(self, table: dict[bytes, _Entry], key: bytes, caller: Caller, ttl_s: int) -> None:
        now = self._now()
        table[key] = _Entry(caller, now + ttl_s)
        expired = [one for one, entry in table.items() if entry.expires_at_s <= now]
        own = [one for one, entry in table.items() if entry.caller.actor == caller.actor]
        for one in (*expired, *own[:-PER_ACTOR_MAX]):
            table.pop(one, None)


def _hash(secret: str) -> bytes:
    return hashlib.sha256(secret.encode(errors="replace")).digest()
