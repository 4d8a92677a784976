"""Locate the credentials in specs, and mask them. No I/O.

A stored spec has a ciphertext in the place of each credential; see `node.cluster.secrets.spec_credentials`. Specs in
requests, and those of earlier releases, have plain text. Both forms are masked alike.
"""

import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property, lru_cache, partial
from typing import Final
from urllib.parse import quote, unquote

from node.core.secrets.escaped_text import find_through_escapes, merged_spans
from node.core.secrets.value_index import ValueIndex
from orca.errors import InvalidSpecError, Problem
from orca.model.ids import display_name
from orca.model.images.pins import image_of
from orca.model.secrets.credential_rules import ARGUMENT_SEPARATOR, Span, embedded_credentials, is_credential
from orca.model.spec.service import ServiceSpec
from orca.model.spec.texts import TextField, replace_texts, text_fields

MASK: Final = "[masked-credential]"
CHANGED_MASK: Final = f"{MASK} (changed)"
CIPHERTEXT: Final = re.compile(r"\x00(?P<version>\d{1,9})\.(?P<content>[\w=-]+)\x00", re.ASCII)
"""No deployed text contains NUL, so none is taken for a ciphertext. Nor can a process be started with one."""

_HIDDEN: Final = re.compile(f"{CIPHERTEXT.pattern}|{re.escape(MASK)}")
_SECRET_REFERENCE: Final = re.compile(r"\$\{secrets\.[^}]{0,128}\}")
_HIDDEN_FILLER: Final = "\x00"
_REFERENCE_FILLER: Final = "\x02"
_VISIBLE: Final = re.compile(f"[^{_HIDDEN_FILLER}{ARGUMENT_SEPARATOR}]+")
_SEARCHED_LENGTH_MIN: Final = 4
_UNAMBIGUOUS_LENGTH_MIN: Final = 8
"""A shorter value is recognized only as a whole word, or after a one-letter option."""
_COMMON_WORDS: Final = frozenset(
    {"password", "pass", "secret", "token", "root", "admin", "user", "test", "example", "default"}
    | {"postgres", "mysql", "mariadb", "redis"}
)
_PUBLIC_VARIABLE: Final = re.compile(r"(?i)(?:user|name|db|database|host)$")


class KnownValues:
    """The credentials of `specs`, and `more`, which are recognized wherever they occur.

    A password that is a common word or a name in the specs is left out: masking that word everywhere would reveal it.
    """

    def __init__(self, specs: Iterable[ServiceSpec] = (), more: Iterable[str] = ()) -> None:
        values, public = set(more), set(_COMMON_WORDS)
        for spec in specs:
            public.update((spec.project, spec.name, *re.split(r"[/:]", image_of(spec))))
            public.update(
                value for name, value in spec.env.items() if value.isalpha() and _PUBLIC_VARIABLE.search(name)
            )
            for field in text_fields(spec):
                text, spans = _scan(field.name, field.texts)
                values.update(part for start, end in spans for part in _VISIBLE.findall(text, start, end))
        spellings = {spelling for value in values for spelling in _spellings(value)} - public
        self.values: Final = frozenset(
            value for value in spellings if len(value) >= _SEARCHED_LENGTH_MIN and _REFERENCE_FILLER not in value
        )
        self._originals = values

    @cached_property
    def _index(self) -> ValueIndex:
        return ValueIndex(self.values.intersection(_spellings(value)) for value in self._originals)

    def may_find(self, text: str) -> bool:
        """Return False if `text` has none of the values. That is quick for a long text."""
        return bool(self._index.candidates(text))

    def text_spans(self, text: str) -> list[Span]:
        """Return where a message or a log line has one of the values, also where it is escaped."""
        candidates = self._index.candidates(text)
        if not candidates:
            return []
        return merged_spans(find_through_escapes(_blank(_HIDDEN, _HIDDEN_FILLER, text), partial(_find, candidates)))

    def mask_text(self, text: str) -> str:
        """Mask the values, and any ciphertext, in a message or a log line."""
        text = CIPHERTEXT.sub(MASK, text)
        spans = self.text_spans(text)
        return _substitute(text, spans, lambda _: MASK) if spans else text

    def replace_in(self, field: TextField, replacement: Callable[[str], str]) -> tuple[str, ...]:
        """Return the texts of `field` with a replacement for each credential that is still in plain text."""
        joined, recognized = _scan(field.name, field.texts)
        merged = merged_spans((*recognized, *_find(self.values, joined)))
        pending = [found.span() for start, end in merged for found in _VISIBLE.finditer(joined, start, end)][::-1]
        texts, offset = [], 0
        for text in field.texts:
            spans = []
            while pending and pending[-1][0] < offset + len(text):
                start, end = pending.pop()
                spans.append((start - offset, end - offset))
            texts.append(_substitute(text, spans, replacement))
            offset += len(text) + 1
        return tuple(texts)

    def mask_field(self, field: TextField) -> tuple[str, ...]:
        """Return the texts of `field` without any credential."""
        return tuple(CIPHERTEXT.sub(MASK, text) for text in self.replace_in(field, lambda _: MASK))

    def mask_setting(self, text: str) -> str:
        """Return one URL or shell command without any credential."""
        return self.mask_field(TextField("", "", (text,)))[0]

    def mask_spec(self, spec: ServiceSpec) -> ServiceSpec:
        """Return `spec` without any credential."""
        return replace_texts(spec, self.mask_field)


def masked(spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` without the credentials that can be recognized from it alone."""
    return KnownValues((spec,)).mask_spec(spec)


def ciphertexts_in(specs: Iterable[ServiceSpec]) -> list[str]:
    """Return the distinct encrypted credentials of `specs`, in order."""
    texts = (text for spec in specs for field in text_fields(spec) for text in field.texts if "\0" in text)
    return list(dict.fromkeys(found[0] for text in texts for found in CIPHERTEXT.finditer(text)))


def fits_mask(texts: Sequence[str], patterns: Sequence[str]) -> bool:
    """Return whether `texts` differ from `patterns` at most where those have a mask."""
    return len(texts) == len(patterns) and all(map(_fits, texts, patterns, strict=True))


def check_unmasked(specs: Collection[ServiceSpec]) -> None:
    """Raise InvalidSpecError if a spec has a mask or a ciphertext in the place of a value."""
    problems = tuple(
        Problem(
            key=f"services[{index}].{field.path}",
            message=f"{display_name(spec.id)} has {MASK} in place of a credential",
            allowed="the real value",
        )
        for index, spec in enumerate(specs)
        for field in text_fields(spec)
        if any(map(_HIDDEN.search, field.texts))
    )
    if problems:
        raise InvalidSpecError(
            "masked values cannot be deployed; nothing was changed",
            problems=problems,
            hint="fill in the values, or run `orca export` as an admin or deployer",
        )


def _find(values: Iterable[str], text: str) -> Iterator[Span]:
    for value in filter(text.__contains__, values):
        pattern = re.escape(value)
        if len(value) < _UNAMBIGUOUS_LENGTH_MIN:
            pattern = rf"(?:(?<![^\W_])|(?<=-[A-Za-z])){pattern}(?![^\W_])"
        yield from (found.span() for found in re.finditer(pattern, text))


def _fits(text: str, pattern: str) -> bool:
    if MASK not in pattern:
        return text == pattern
    first, *middle, last = pattern.split(MASK)
    if not text.startswith(first):
        return False
    offset = len(first)
    for part in middle:
        if (offset := text.find(part, offset)) < 0:
            return False
        offset += len(part)
    return text.endswith(last, offset)


@lru_cache(maxsize=2048)
def _scan(name: str, texts: tuple[str, ...]) -> tuple[str, tuple[Span, ...]]:
    """Return the joined texts with all that must stay untouched blanked out, and the credentials that rules find."""
    text = _blank(_SECRET_REFERENCE, _REFERENCE_FILLER, _blank(_HIDDEN, _HIDDEN_FILLER, ARGUMENT_SEPARATOR.join(texts)))
    spans = [(0, len(text))] if is_credential(name, text) else []
    spans += embedded_credentials(text)
    return text, tuple((start, end) for start, end in spans if _REFERENCE_FILLER not in text[start:end])


def _blank(pattern: re.Pattern[str], filler: str, text: str) -> str:
    return pattern.sub(lambda found: filler * len(found[0]), text)


def _spellings(value: str) -> tuple[str, ...]:
    """Return `value` as URLs, JSON and tracebacks write it, and the lines of a key, which a log has separately."""
    lines = (line for line in value.splitlines() if len(line) >= 2 * _UNAMBIGUOUS_LENGTH_MIN)
    escaped = quote(value, safe="", errors="replace"), json.dumps(value)[1:-1], repr(value)[1:-1]
    return value, unquote(value), *escaped, *(line for line in lines if not line.startswith("-----"))


def _substitute(text: str, spans: Iterable[Span], replacement: Callable[[str], str]) -> str:
    parts, offset = list[str](), 0
    for start, end in spans:
        parts += text[offset:start], replacement(text[start:end])
        offset = end
    return "".join((*parts, text[offset:]))
