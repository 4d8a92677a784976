"""Search a text as it reads once its escapes are decoded, however JSON, a URL or HTML has written it. No I/O.

Programs differ in which characters they escape, and how. So the text is decoded, instead of encoding what is searched.
"""

import html
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from orca.model.secrets.credential_rules import Span

type Find = Callable[[str], Iterable[Span]]

LAYERS_MAX: Final = 3
"""Such as a URL in a message in a JSON record."""
_FOLLOWING_BYTE: Final = r"(?:%|\\x)[89ab][0-9a-f]"
_ESCAPE: Final = re.compile(
    rf"""(?P<utf8>(?:%|\\x)[0-9a-f]{{2}}(?:{_FOLLOWING_BYTE}){{0,3}})
    | (?P<utf16>\\ud[89ab][0-9a-f]{{2}}\\ud[c-f][0-9a-f]{{2}} | \\u[0-9a-f]{{4}})
    | \\(?P<character>.)
    | &\#?[a-z0-9]{{1,8}};""",
    re.IGNORECASE | re.VERBOSE,
)
_CONTROLS: Final = {"n": "\n", "r": "\r", "t": "\t"}


def find_through_escapes(text: str, find: Find, layers: int = LAYERS_MAX) -> Iterator[Span]:
    """Yield the spans of `text` in which `find` has a match, as they are or decoded. They may overlap."""
    yield from find(text)
    if not layers or not _ESCAPE.search(text):
        return

    decoded = _ESCAPE.sub(_decoded, text)
    spans = list(find_through_escapes(decoded, find, layers - 1))
    if spans:
        sources = _sources(text)
        yield from ((sources[start][0], sources[end - 1][1]) for start, end in spans)


def merged_spans(spans: Iterable[Span]) -> list[Span]:
    """Return `spans` in order, with those that overlap or touch joined."""
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged


def _decoded(escape: re.Match[str]) -> str:
    if escape["utf8"]:
        return bytes.fromhex(re.sub(r"(?i)%|\\x", "", escape[0])).decode(errors="replace")
    if escape["utf16"]:
        return bytes.fromhex(re.sub(r"(?i)\\u", "", escape[0])).decode("utf-16-be", errors="replace")
    if escape["character"]:
        return _CONTROLS.get(escape["character"], escape["character"])
    return html.unescape(escape[0])


def _sources(text: str) -> list[Span]:
    """Return the span of `text` that each character of the decoded text comes from."""
    sources: list[Span] = []
    position = 0
    for escape in _ESCAPE.finditer(text):
        sources += ((plain, plain + 1) for plain in range(position, escape.start()))
        sources += [escape.span()] * len(_decoded(escape))
        position = escape.end()
    sources += ((plain, plain + 1) for plain in range(position, len(text)))
    return sources


def decoded_forms(value: str) -> Iterator[str]:
    """Yield `value`, and what decoding makes of it. A program may have left what looks like an escape as it is."""
    yield value
    for _ in range(LAYERS_MAX):
        value = _ESCAPE.sub(_decoded, value)
        yield value
