"""What a git host says when it calls: whether it is who it should be, and which branch has changed. Pure."""

import hashlib
import hmac
from collections.abc import Mapping
from typing import Final
from urllib.parse import parse_qs

import msgspec

from orca.errors import UNREADABLE

KEPT_BYTES_MAX: Final = 64 * 1024
"""Anybody may call, so a call may cost no more memory than its connection does anyway."""
_SIGNATURES: Final = ("x-hub-signature-256", "x-forgejo-signature", "x-gitea-signature")
"""GitHub's, which others send as well, and the older ones of those."""
_TOKEN: Final = "x-gitlab-token"  # noqa: S105 - the name of a field
_EVENTS: Final = ("x-github-event", "x-forgejo-event", "x-gitea-event", "x-gitlab-event")
_PUSHES: Final = frozenset({"push", "push hook"})
_HEADS: Final = "refs/heads/"


class _Push(msgspec.Struct, frozen=True):
    ref: str = ""


class CallBody:
    """The body of a call as it comes: all of it counts for the signature, and only a small one is kept."""

    def __init__(self, secret: bytes) -> None:
        self._secret = secret
        self._signature = hmac.new(secret, digestmod=hashlib.sha256)
        self._kept = bytearray()
        self._size_bytes = 0

    def add(self, piece: bytes) -> None:
        """Take in the next piece."""
        self._signature.update(piece)
        self._size_bytes += len(piece)
        if self._size_bytes <= KEPT_BYTES_MAX:
            self._kept += piece
        else:
            self._kept.clear()

    @property
    def kept(self) -> bytes:
        """All of it; nothing of a large one, which so names no branch and has the node look for itself."""
        return bytes(self._kept)

    def is_proved(self, fields: Mapping[str, str]) -> bool:
        """Whether who sent it knows the secret: by an HMAC with SHA-256 of it, or as GitLab does, who shows it.

        `fields` have their names in lower case. Takes as long for a wrong proof as for a right one.
        """
        expected = self._signature.hexdigest().encode()
        for name in _SIGNATURES:
            if name in fields:
                return hmac.compare_digest(fields[name].removeprefix("sha256=").encode(), expected)
        return hmac.compare_digest(fields.get(_TOKEN, "").encode(), self._secret)


def changed_branch(fields: Mapping[str, str], body: bytes) -> str | None:
    """The branch that was pushed; empty where that is not said, None for a call about something else."""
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
