"""Make untrusted text safe to display: one short line, with likely secrets redacted. No I/O."""

import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Final

from node.core.secrets.escaped_text import decoded_forms, find_through_escapes, merged_spans
from node.core.secrets.value_index import ValueIndex
from orca.model.secrets.credential_rules import Span

QUOTE_CHARACTERS_MAX: Final = 240
READ_CHARACTERS_MAX: Final = 4_000
"""The prefix of a text that is examined, which bounds the cost of very long lines."""
REDACTED: Final = "[redacted]"
SECRET_CHARACTERS_MIN: Final = 4
"""Shorter values are not redacted, because they would match inside ordinary words."""
CUT: Final = "…"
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
        plain = plain[: QUOTE_CHARACTERS_MAX - 1] + CUT
    return plain


class SecretSearch:
    """Finds `secrets` and each of their words, also where they are escaped."""

    def __init__(self, secrets: Iterable[str]) -> None:
        parts = {part for secret in secrets for part in (secret.strip(), *secret.split())}
        forms_of_parts = [_forms_of(part) for part in sorted(parts)]
        self._parts = frozenset[str]().union(*forms_of_parts)
        self._index = ValueIndex(forms_of_parts)

    def may_find(self, text: str) -> bool:
        """Return False if `text` has no whole secret or word. That is quick for a long text."""
        return bool(self._index.candidates(text))

    def spans(self, text: str, *, finds_truncated: bool = False) -> list[Span]:
        """Return where `text` has a secret. With `finds_truncated`, that includes the start of one before a `CUT`."""
        is_truncated = finds_truncated and text.endswith(CUT)
        candidates = self._index.candidates(text)
        if not candidates and not is_truncated:
            return []

        def find(searched: str) -> Iterator[Span]:
            for part in filter(searched.__contains__, candidates):
                yield from (found.span() for found in re.finditer(re.escape(part), searched))
            if is_truncated:
                yield from _cut_parts(searched.removesuffix(CUT), self._parts)

        return merged_spans(find_through_escapes(text, find))


def without_secrets(text: str, secrets: Sequence[str]) -> str:
    """Redact `secrets` from `text`, including one that is escaped, or cut off by truncation."""
    pieces: list[str] = []
    position = 0
    for start, end in _search_for(tuple(secrets)).spans(text, finds_truncated=True):
        pieces += (text[position:start], REDACTED)
        position = end
    return "".join((*pieces, text[position:]))


@lru_cache
def _search_for(secrets: tuple[str, ...]) -> SecretSearch:
    return SecretSearch(secrets)


def _forms_of(part: str) -> set[str]:
    """Return the texts to search for. Decoding a word may split it into several."""
    decoded = list(decoded_forms(part))
    forms = {form.strip() for form in decoded}
    if len(part.split()) == 1:
        forms.update(word for form in decoded for word in form.split())
    return {form for form in forms if len(form) >= SECRET_CHARACTERS_MIN}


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
