"""Match paths against `.dockerignore`. No I/O.

Each line is a `/`-separated pattern relative to the context. `*` and `?` match within a segment, `**` matches any
number of segments, and `[a-z]` matches a character class. `!` re-includes a path, and the last matching line wins. A
pattern that matches a directory matches everything below it.
"""

import re
from itertools import groupby
from typing import Final

from orca import compat

PATTERNS_MAX: Final = 5_000
CHARACTERS_MAX: Final = 128 * 1024


class IgnoreRules:
    """The patterns of a `.dockerignore` file. Raises ValueError for an invalid pattern."""

    def __init__(self, text: str) -> None:
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        characters = 0
        for number, line in enumerate(text.removeprefix("\ufeff").splitlines(), 1):
            pattern = line.strip()
            if not pattern or pattern.startswith("#"):
                continue
            characters += len(pattern)
            if characters > CHARACTERS_MAX or len(self._rules) >= PATTERNS_MAX:
                raise ValueError(
                    f"line {number}: the limit is {PATTERNS_MAX} patterns of {CHARACTERS_MAX} characters in all"
                )
            parts = [part for part in pattern.removeprefix("!").strip().split("/") if part not in ("", ".")]
            try:
                if parts:
                    self._rules.append((re.compile(_expression(parts), re.DOTALL), pattern.startswith("!")))
            except (ValueError, re.error) as error:
                raise ValueError(f"line {number}: invalid pattern {pattern[:80]!r}: {error}") from error

    @property
    def has_exceptions(self) -> bool:
        """Whether any `!` pattern could re-include a path below an ignored directory."""
        return any(brings_back for _, brings_back in self._rules)

    def excludes(self, path: str) -> bool:
        """Return whether the relative, `/`-separated `path` is excluded."""
        is_out = False
        for expression, brings_back in self._rules:
            if is_out is brings_back and expression.match(f"{path}/"):
                is_out = not brings_back
        return is_out


def _expression(parts: list[str]) -> str:
    """Translate a pattern to a regular expression for the start of a path in which each segment ends with a slash.

    What follows a wildcard is matched at its first place and never tried again, which is as good as any later place.
    Otherwise a few wildcards would take exponential time.
    """
    text, is_anywhere = "", False
    for is_wildcard, run in groupby([*parts, "*"] if parts[-1] == "**" else parts, key="**".__eq__):
        if not is_wildcard:
            segments = "".join(map(_part_expression, run))
            text += f"(?>(?:[^/]++/)*?{segments})" if is_anywhere else segments
        is_anywhere = is_wildcard
    return text


def _part_expression(part: str) -> str:
    pieces: list[str] = []
    text, index = "", 0
    while index < len(part):
        character = part[index]
        index += 1
        if character == "*":
            pieces.append(text)
            text = ""
        elif character == "?":
            text += "[^/]"
        elif character == "\\" and index < len(part):
            text += re.escape(part[index])
            index += 1
        elif character == "[":
            end = part.find("]", index + 1)
            if end < 0:
                raise ValueError("missing ]")
            inside = part[index:end].replace("\\", "\\\\")
            text += "(?!/)[^" + inside[1:] + "]" if inside.startswith("^") else "[" + inside + "]"
            index = end + 1
        else:
            text += re.escape(character)
    first, *rest = *pieces, f"{text}/"
    return first + "".join(f"(?>[^/]*?{piece})" for piece in rest if piece)


compat.alias_methods(__name__)
