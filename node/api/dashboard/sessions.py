"""Login codes and dashboard sessions. They exist only in memory, as hashes.

The dashboard's domain leads to any node. A secret therefore ends with the ID of the node that has issued it, and the
others ask that node at each request.
"""

import hashlib
import secrets
from collections.abc import Awaitable, Callable
from typing import Final

import msgspec

from node.api.caller import Caller
from orca.errors import OrcaError
from orca.model.ids import NodeId
from orca.model.units import Instant

CODE_PREFIX: Final = "orca-login-"
SESSION_PREFIX: Final = "orca-session-"
CODE_TTL_S: Final = 120
SESSION_TTL_S: Final = 12 * 3600
PER_ACTOR_MAX: Final = 64
"""The limit is per actor, so that one caller cannot evict the sessions of another."""


class SessionQuestion(msgspec.Struct, frozen=True, kw_only=True):
    """Asks for the code or session with the hash `key`. A code is used up by this, and a session only if it `ends`."""

    key: bytes
    ends: bool = False


class SessionAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """`caller` is None if there is no such code or session."""

    caller: Caller | None = None
    ttl_s: float = 0.0


AskNode = Callable[[NodeId, SessionQuestion], Awaitable[SessionAnswer]]


class _Entry(msgspec.Struct, frozen=True):
    """`issuer` is set in the copy of another node's entry."""

    caller: Caller
    expires_at_s: float
    issuer: NodeId | None = None


class Sessions:
    """Issues secrets that stand for a caller. The authenticator also checks that the caller's token is still valid."""

    def __init__(self, now: Callable[[], Instant]) -> None:
        self._now = now
        self._codes: dict[bytes, _Entry] = {}
        self._sessions: dict[bytes, _Entry] = {}
        self._suffix = ""
        self._ask: AskNode | None = None

    def connect(self, own: NodeId, ask: AskNode) -> None:
        """Make the secrets of all nodes valid here, and this node's valid there."""
        self._suffix = f".{own}"
        self._ask = ask

    async def fetch(self, secret: str) -> None:
        """Update the local copy of a code or session that another node has issued."""
        issuer = NodeId(secret.partition(".")[2])
        if self._ask is None or not issuer or secret.endswith(self._suffix):
            return

        key = _hash(secret)
        try:
            answer = await self._ask(issuer, SessionQuestion(key=key))
        except OrcaError:  # it may have been closed there
            answer = SessionAnswer()

        table = self._codes if secret.startswith(CODE_PREFIX) else self._sessions
        if answer.caller is None:
            table.pop(key, None)
        else:
            self._add(table, key, answer.caller, answer.ttl_s, issuer)

    def answer(self, question: SessionQuestion) -> SessionAnswer:
        """Answer another node."""
        if question.ends:
            self._sessions.pop(question.key, None)

        entry = self._codes.pop(question.key, None) or self._sessions.get(question.key)
        if entry is None:
            return SessionAnswer()
        return SessionAnswer(caller=self._unless_expired(entry), ttl_s=entry.expires_at_s - self._now())

    def create_code(self, caller: Caller) -> str:
        """Return a new login code for `caller`."""
        code = CODE_PREFIX + secrets.token_hex(16) + self._suffix
        self._add(self._codes, _hash(code), caller, CODE_TTL_S)
        return code

    def redeem_code(self, code: str) -> Caller | None:
        """Invalidate `code` and return its caller, or None if it is unknown, used or expired."""
        return self._unless_expired(self._codes.pop(_hash(code), None))

    def open(self, caller: Caller) -> str:
        """Open a session for `caller` and return its secret."""
        secret = SESSION_PREFIX + secrets.token_hex(32) + self._suffix
        key = _hash(secret)
        self._add(self._sessions, key, msgspec.structs.replace(caller, session=key), SESSION_TTL_S)
        return secret

    def find(self, secret: str) -> Caller | None:
        """Return the caller of the session with `secret`, or None if there is no such open session."""
        return self._unless_expired(self._sessions.get(_hash(secret)))

    def is_open(self, session: bytes) -> bool:
        """Return whether `session`, from `Caller.session`, is still open."""
        return self._unless_expired(self._sessions.get(session)) is not None

    async def close(self, session: bytes) -> None:
        """End `session`, if it is open. Raises NodeUnreachableError if its issuer cannot be told."""
        entry = self._sessions.pop(session, None)
        if entry is not None and entry.issuer is not None and self._ask is not None:
            await self._ask(entry.issuer, SessionQuestion(key=session, ends=True))

    def _unless_expired(self, entry: _Entry | None) -> Caller | None:
        return entry.caller if entry is not None and self._now() < entry.expires_at_s else None

    def _add(
        self, table: dict[bytes, _Entry], key: bytes, caller: Caller, ttl_s: float, issuer: NodeId | None = None
    ) -> None:
        now = self._now()
        caller = msgspec.structs.replace(caller, state=None)  # it may go to another node; each request sets it again
        table[key] = _Entry(caller, now + ttl_s, issuer)
        expired = [one for one, entry in table.items() if entry.expires_at_s <= now]
        own = [one for one, entry in table.items() if entry.caller.actor == caller.actor]
        for one in (*expired, *own[:-PER_ACTOR_MAX]):
            table.pop(one, None)


def _hash(secret: str) -> bytes:
    return hashlib.sha256(secret.encode(errors="replace")).digest()
