"""Make untrusted text safe to display: one short line, with likely secrets redacted. No I/O."""

import re
import unicodedata
from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

QUOTE_CHARACTERS_MAX: Final = 240
READ_CHARACTERS_MAX: Final = 4_000
"""The prefix of a text that is examined, which bounds the cost of very long lines."""
REDACTED: Final = "[redacted]"
SECRET_CHARACTERS_MIN: Final = 4
"""Shorter values are not redacted, because they would match inside ordinary words."""
_CUT: Final = "…"
Redact: TypeAlias = Callable[[str], str]
"""Removes the values of a replica's secrets from its output."""

_COLOURS: Final = re.compile(r"\x1b\[[0-9;?]{0,20}[@-~]")
_PATTERNS: Final = (
    (re.compile(r"(?i)\b([a-z][a-z0-9+.-]{1,20}://)[^/\s@]{1,200}@"), rf"\1{REDACTED}@"),
    (re.compile(r"(?i)\b(authorization\s*[:=]\s*)(?:(?:bearer|basic)\s+)?\S+"), rf"\1{REDACTED}"),
    (re.compile(r"(?i)\b(bearer|basic)\s+[a-z0-9._~+/=-]{8,}"), rf"\1 {REDACTED}"),
    (
        re.compile(
            r"(?i)([\w-]{0,40}(?:password|passwd|pwd|secret|token|api[_-]?key|private[_-]?key|credential)s?[\w-]{0,40}"
            r"[\"']?\s{0,3}[:=]\s{0,3})(\"[^\"]*\"?|'[^']*'?|[^\s,;&]+)"
        ),
        rf"\1{REDACTED}",
    ),
    (re.compile(r"\borca-(?:api-)?[\w-]{4,}-[\w-]{16,}"), REDACTED),
    (
        re.compile(r"\b(?:AKIA[0-9A-Z]{16}|gh[pousr]_\w{20,}|xox[abprs]-[\w-]{10,}|eyJ[\w-]{10,}\.[\w.-]{10,})"),
        REDACTED,
    ),
)


def quotable(text: str) -> str:
    """Return `text` as one short, redacted line that is safe for any user who may read the event."""
    head = _COLOURS.sub("", text[:READ_CHARACTERS_MAX])
    plain = "".join(one if one.isprintable() and unicodedata.category(one) != "Cf" else " " for one in head)
    plain = " ".join(plain.split())
    for pattern, put in _PATTERNS:
        plain = pattern.sub(put, plain)
    if len(plain) > QUOTE_CHARACTERS_MAX or len(text) > READ_CHARACTERS_MAX:
        plain = plain[: QUOTE_CHARACTERS_MAX - 1] + _CUT
    return plain


def without_secrets(text: str, secrets: Sequence[str]) -> str:
    """Redact `secrets` from `text`, including a secret that is cut off by truncation."""
    parts = {part for one in secrets for part in (one.strip(), *one.split()) if len(part) >= SECRET_CHARACTERS_MIN}
    for part in sorted(parts, key=lambda one: (-len(one), one)):
        text = text.replace(part, REDACTED)
        if text.endswith(_CUT):
            cut = next((n for n in range(len(part) - 1, 3, -1) if text[:-1].endswith(part[:n])), 0)
            text = text[: len(text) - 1 - cut] + REDACTED + _CUT if cut else text
    return text


def quotable_actor(actor: str) -> str:
    """Like `quotable`, but keep the name in `token:NAME`, which only looks like a secret."""
    return ":".join(map(quotable, actor.split(":", 1)))
