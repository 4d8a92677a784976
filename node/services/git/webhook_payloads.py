"""Verify a git host's webhook request and find the branch that changed. No I/O."""

import base64
import hashlib
import hmac
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qs

import msgspec

from orca.errors import UNREADABLE
from orca.model.git.webhooks import SIGNING_TOKEN_PREFIX
from orca.model.units import WallMs

KEPT_BYTES_MAX: Final = 64 * 1024
"""Requests are unauthenticated until read, so one may use no more memory than its connection already does."""
TIMESTAMP_TOLERANCE_S: Final = 300
_SIGNATURES: Final = ("x-hub-signature-256", "x-forgejo-signature", "x-gitea-signature")
"""GitHub's header, which Forgejo and Gitea also send, and their own older ones."""
_TOKEN: Final = "x-gitlab-token"  # noqa: S105 - a header name
_EVENTS: Final = ("x-github-event", "x-forgejo-event", "x-gitea-event", "x-gitlab-event")
_PUSHES: Final = frozenset({"push", "push hook"})
_HEADS: Final = "refs/heads/"


class _Push(msgspec.Struct, frozen=True):
    ref: str = ""


class WebhookBody:
    """A streamed webhook body. All of it is hashed for the signature, but only a small body is kept.

    `fields` are the request's headers with lower-case names.
    """

    def __init__(self, secret: bytes, fields: Mapping[str, str]) -> None:
        self._secret = secret
        self._fields = fields
        self._standard_signature = _start_standard_signature(secret, fields)
        self._signature = hmac.new(secret, digestmod=hashlib.sha256)
        self._kept = bytearray()
        self._size_bytes = 0

    def add(self, piece: bytes) -> None:
        """Add the next chunk."""
        self._signature.update(piece)
        if self._standard_signature is not None:
            self._standard_signature.update(piece)
        self._size_bytes += len(piece)
        if self.is_too_large:
            self._kept.clear()
        else:
            self._kept += piece

    @property
    def is_too_large(self) -> bool:
        """Whether the body is too large to keep."""
        return self._size_bytes > KEPT_BYTES_MAX

    @property
    def kept(self) -> bytes:
        """The whole body, or nothing if it was too large."""
        return bytes(self._kept)

    def is_authentic(self, now_ms: WallMs) -> bool:
        """Return whether the request has a valid HMAC-SHA256 signature, or the secret itself as GitLab can send it.

        The comparisons take constant time.
        """
        if self._has_standard_signature(now_ms):
            return True
        fields, expected = self._fields, self._signature.hexdigest().encode()
        for name in _SIGNATURES:
            if name in fields:
                return hmac.compare_digest(fields[name].removeprefix("sha256=").encode(), expected)
        return _TOKEN in fields and hmac.compare_digest(fields[_TOKEN].encode(), self._secret)

    def _has_standard_signature(self, now_ms: WallMs) -> bool:
        timestamp = self._fields.get("webhook-timestamp", "")
        if self._standard_signature is None or not (timestamp.isdecimal() and len(timestamp) <= 12):
            return False
        expected = b"v1," + base64.b64encode(self._standard_signature.digest())
        is_signed = any(
            hmac.compare_digest(one.encode(), expected) for one in self._fields["webhook-signature"].split()
        )
        return is_signed and abs(int(timestamp) - now_ms / 1000) <= TIMESTAMP_TOLERANCE_S


def _start_standard_signature(secret: bytes, fields: Mapping[str, str]) -> hmac.HMAC | None:
    """Start the Standard Webhooks signature of `ID.TIMESTAMP.BODY`, if the request and the secret are of that kind."""
    prefix = SIGNING_TOKEN_PREFIX.encode()
    if "webhook-signature" not in fields or not secret.startswith(prefix):
        return None
    try:
        key = base64.b64decode(secret.removeprefix(prefix).strip(), validate=True)
    except ValueError:
        return None
    signed = f"{fields.get('webhook-id', '')}.{fields.get('webhook-timestamp', '')}."
    return hmac.new(key, signed.encode(), hashlib.sha256) if key else None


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
