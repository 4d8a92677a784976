"""Verify a git host's webhook request and find the branch that changed. No I/O."""

import hashlib
import hmac
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qs

import msgspec

from orca.errors import UNREADABLE

KEPT_BYTES_MAX: Final = 64 * 1024
"""Requests are unauthenticated until read, so one may use no more memory than its connection already does."""
_SIGNATURES: Final = ("x-hub-signature-256", "x-forgejo-signature", "x-gitea-signature")
"""GitHub's header, which Forgejo and Gitea also send, and their own older ones."""
_TOKEN: Final = "x-gitlab-token"  # noqa: S105 - a header name
_EVENTS: Final = ("x-github-event", "x-forgejo-event", "x-gitea-event", "x-gitlab-event")
_PUSHES: Final = frozenset({"push", "push hook"})
_HEADS: Final = "refs/heads/"


class _Push(msgspec.Struct, frozen=True):
    ref: str = ""


class WebhookBody:
    """A streamed webhook body. All of it is hashed for the signature, but only a small body is kept."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._signature = hmac.new(secret, digestmod=hashlib.sha256)
        self._kept = bytearray()
        self._size_bytes = 0

    def add(self, piece: bytes) -> None:
        """Add the next chunk."""
        self._signature.update(piece)
        self._size_bytes += len(piece)
        if self._size_bytes <= KEPT_BYTES_MAX:
            self._kept += piece
        else:
            self._kept.clear()

    @property
    def kept(self) -> bytes:
        """The whole body, or nothing if it was too large; the node then checks the branch unconditionally."""
        return bytes(self._kept)

    def is_authentic(self, fields: Mapping[str, str]) -> bool:
        """Return whether the request has a valid HMAC-SHA256 signature, or the secret itself as GitLab sends it.

        `fields` are the headers with lower-case names. The comparison takes constant time.
        """
        expected = self._signature.hexdigest().encode()
        for name in _SIGNATURES:
            if name in fields:
                return hmac.compare_digest(fields[name].removeprefix("sha256=").encode(), expected)
        return hmac.compare_digest(fields.get(_TOKEN, "").encode(), self._secret)


def changed_branch(fields: Mapping[str, str], body: bytes) -> str | None:
    """Return the pushed branch, an empty string if it is unknown, or None if this is not a branch push."""
    kinds = [fields[name].lower() for name in _EVENTS if name in fields]
    if kinds and kinds[0] not in _PUSHES:
        return None
    if fields.get("content-type", "").startswith("application/x-www-form-urlencoded"):
        body = parse_qs(body.decode(errors="replace")).get("payload", [""])[0].encode()
    try:
        ref = msgspec.json.decode(body, type=_Push).ref
    except UNREADABLE:
        return ""
    return None if ref and not ref.startswith(_HEADS) else ref.removeprefix(_HEADS)
