"""Variable interpolation, with the same results as Docker Compose.

Supports `$NAME`, `${NAME}`, `${NAME:-default}`, `${NAME-default}`, `${NAME:?message}`, `${NAME?message}`,
`${NAME:+other}`, `${NAME+other}` and `$$`. Any other `$` is literal. Defaults may contain variables, but values are not
expanded again, so expansion terminates. `${secrets.NAME}` is left for the node that starts the replica.
"""

import re
from collections.abc import Mapping
from typing import Final

from orca.specs.budget import Budget

DEPTH_MAX: Final = 8

_REFERENCE: Final = re.compile(
    r"\$(?:(?P<dollar>\$)|(?P<secret>\{secrets\.[^}$]*\})|(?P<bare>[A-Za-z_]\w*)"
    r"|\{(?:(?P<braced>[A-Za-z_]\w*)(?:\}|(?P<operator>:?[-?+])))?)",
    re.ASCII,
)
_BRACE: Final = re.compile(r"\{.?|\}|\n")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_HOW: Final = "use ${NAME}, ${NAME:-default}, or $$ for a dollar sign"


class InterpolationError(ValueError):
    """A variable cannot be expanded."""


class Interpolator:
    """Expands variables from `environment` and records the unset ones.

    With `keeps_unset`, a reference to an unset variable stays as written instead of becoming empty.
    """

    def __init__(
        self, environment: Mapping[str, str], budget: Budget | None = None, *, keeps_unset: bool = False
    ) -> None:
        self._environment = environment
        self._keeps_unset = keeps_unset
        self._budget = budget or Budget()
        self.unset: list[str] = []

    def fill(self, text: str) -> str:
        """Expand the variables in `text`. Raises InterpolationError."""
        return self._expand(text, 0) if "$" in text else text

    def _expand(self, text: str, depth: int) -> str:
        pieces, at = [], 0
        self._spend(0, len(text) // 16)
        while (found := _REFERENCE.search(text, at)) is not None:
            pieces.append(text[at : found.start()])
            value, at = self._replace(found, depth)
            self._spend(len(value), 2)
            pieces.append(value)
        return "".join((*pieces, text[at:]))

    def _spend(self, characters: int, steps: int) -> None:
        if not self._budget.spend(characters=characters, steps=steps):
            raise InterpolationError(self._budget.exceeded)

    def _replace(self, found: re.Match[str], depth: int) -> tuple[str, int]:
        """Return the value of one reference and the offset after it."""
        text, name, operator = found.string, found["bare"] or found["braced"], found["operator"]
        if found["dollar"] or found["secret"]:
            return found["dollar"] or found[0], found.end()
        if depth >= DEPTH_MAX:
            raise InterpolationError(f"variables are nested too deeply: the limit is {DEPTH_MAX} levels")
        if name is None:
            raise InterpolationError(f"invalid variable {text[found.start() : found.start() + 12]!r}; {_HOW}")
        value = self._environment.get(name)
        if value is not None and not value.isascii() and _SURROGATE.search(value):
            raise InterpolationError(f"variable {name} is not valid UTF-8")
        self._spend(0, len(value or "") // 256)
        if operator is None:
            if value is None:
                self.unset.append(name)
                value = found[0] if self._keeps_unset else ""
            return value, found.end()
        end = _closing_brace(text, found.start())
        is_given = bool(value) if operator.startswith(":") else value is not None
        if is_given != operator.endswith("+"):
            return value or "", end + 1
        word = self._expand(text[found.end() : end], depth + 1)
        if operator.endswith("?"):
            raise InterpolationError(f"variable {name} is not set" + (f": {word[:200]}" if word else ""))
        return word, end + 1


def _closing_brace(text: str, start: int) -> int:
    """Return the offset of the brace that ends the reference at `start`.

    That is the matching brace, or else the last one on the line. Like Compose, ignore the character after a `{`.
    """
    depth, last = 0, -1
    for brace in _BRACE.finditer(text, start):
        if brace[0] == "\n":
            break
        depth += -1 if brace[0] == "}" else 1
        last = brace.end() - 1 if brace[0].endswith("}") else last
        if depth == 0:
            break
    if last < 0:
        raise InterpolationError(f"missing closing brace in a variable; {_HOW}")
    return last
