"""Make untrusted text safe to display: one short line, with likely secrets redacted. No I/O."""

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

from node.core.secrets.escaped_text import decoded_forms, find_through_escapes, merged_spans, unescaped_runs
from orca.model.secrets.credential_rules import Span

QUOTE_CHARACTERS_MAX: Final = 240
READ_CHARACTERS_MAX: Final = 4_000
"""The prefix of a text that is examined, which bounds the cost of very long lines."""
REDACTED: Final = "[redacted]"
SECRET_CHARACTERS_MIN: Final = 4
"""Shorter values are not redacted, because they would match inside ordinary words."""
_CUT: Final = "…"
type Redact = Callable[[str], str]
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
    """Redact `secrets` from `text`, including one that is escaped, or cut off by truncation."""
    parts, runs = _parts_of(tuple(secrets))
    if not (text.endswith(_CUT) or any(map(text.__contains__, runs))):
        return text

    def find(searched: str) -> Iterator[Span]:
        for part in filter(searched.__contains__, parts):
            yield from (found.span() for found in re.finditer(re.escape(part), searched))
        if searched.endswith(_CUT):
            yield from _cut_parts(searched.removesuffix(_CUT), parts)

    pieces: list[str] = []
    position = 0
    for start, end in merged_spans(find_through_escapes(text, find)):
        pieces += (text[position:start], REDACTED)
        position = end
    return "".join((*pieces, text[position:]))


@lru_cache
def _parts_of(secrets: tuple[str, ...]) -> tuple[frozenset[str], frozenset[str]]:
    """Return the texts to search for, which are each secret and its words, and their `unescaped_runs`."""
    forms = {form for secret in secrets for form in decoded_forms(secret)}
    parts = {part for form in forms for part in (form.strip(), *form.split())}
    searched = frozenset(part for part in parts if len(part) >= SECRET_CHARACTERS_MIN)
    return searched, unescaped_runs(searched)


def _cut_parts(text: str, parts: Iterable[str]) -> Iterator[Span]:
    """Yield the end of `text` for each of the `parts` that begins there."""
    for part in parts:
        lengths = range(min(len(part) - 1, len(text)), SECRET_CHARACTERS_MIN - 1, -1)
        length = next((length for length in lengths if text.endswith(part[:length])), 0)
        if length:
            yield len(text) - length, len(text)


def quotable_actor(actor: str) -> str:
    """Like `quotable`, but keep the name in `token:NAME`, which only looks like a secret."""
    return ":".join(map(quotable, actor.split(":", 1)))
