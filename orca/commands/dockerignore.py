"""Match paths against `.dockerignore`. No I/O.

Each line is a `/`-separated pattern relative to the context. `*` and `?` match within a segment, `**` matches any
number of segments, and `[a-z]` matches a character class. `!` re-includes a path, and the last matching line wins. A
pattern that matches a directory matches everything below it.
"""

import re

from orca import compat


class IgnoreRules:
    """The patterns of a `.dockerignore` file. Raises ValueError for an invalid pattern."""

    def __init__(self, text: str) -> None:
        self._rules: list[tuple[re.Pattern[str], bool]] = []
        for line in text.removeprefix("\ufeff").splitlines():
            pattern = line.strip()
            if not pattern or pattern.startswith("#"):
                continue
            brings_back = pattern.startswith("!")
            parts = [part for part in pattern.removeprefix("!").strip().split("/") if part not in ("", ".")]
            if parts:
                self._rules.append((re.compile(_expression(parts)), brings_back))

    @property
    def has_exceptions(self) -> bool:
        """Whether any `!` pattern could re-include a path below an ignored directory."""
        return any(brings_back for _, brings_back in self._rules)

    def excludes(self, path: str) -> bool:
        """Return whether the relative, `/`-separated `path` is excluded."""
        is_out = False
        for expression, brings_back in self._rules:
            if is_out is brings_back and expression.fullmatch(path):
                is_out = not brings_back
        return is_out


def _expression(parts: list[str]) -> str:
    """Translate a pattern to a regular expression that also matches descendants."""
    text = ""
    for index, part in enumerate(parts):
        is_last = index == len(parts) - 1
        if part == "**":
            text += ".+" if is_last else "(?:[^/]+/)*"
        else:
            text += _part_expression(part) + ("" if is_last else "/")
    return text + "(?:/.*)?"


def _part_expression(part: str) -> str:
    text, index = "", 0
    while index < len(part):
        character = part[index]
        index += 1
        if character == "*":
            text += "[^/]*"
        elif character == "?":
            text += "[^/]"
        elif character == "\\" and index < len(part):
            text += re.escape(part[index])
            index += 1
        elif character == "[":
            end = part.find("]", index + 1)
            if end < 0:
                raise ValueError(f"invalid pattern {part!r}: missing ]")
            inside = part[index:end].replace("\\", "\\\\")
            text += "[^" + inside[1:] + "]" if inside.startswith("^") else "[" + inside + "]"
            index = end + 1
        else:
            text += re.escape(character)
    return text


compat.alias_methods(__name__)
