r"""Parse env files, with the same results as Docker Compose.

An unquoted value ends at the end of the line or at a `#` that follows a space. Quoted values may span lines.
Single-quoted values are literal except for `\'`; double-quoted values support backslash escapes. Variables in unquoted
and double-quoted values are expanded.

Unlike in Compose, a bare carriage return ends a line too. Compose reads the lines after it as part of the value.
"""

import re
from collections import ChainMap
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from typing import Final, cast

import msgspec

from orca.errors import InvalidRequestError
from orca.specs.budget import Budget
from orca.specs.interpolation import InterpolationError, Interpolator
from orca.text import decode_text

_GAP: Final = r"[ \t\v\f\x85\xa0]"
_SKIPPED: Final = re.compile(r"(?:\s++|#[^\r\n]*+)*+")
_NAME: Final = re.compile(rf"(?:export{_GAP}+)?([\w.\-\[\]]+){_GAP}*(?:([=:]){_GAP}*|(?=[\r\n]|\Z|(?<={_GAP})#))")
_QUOTED: Final = {quote: re.compile(rf"{quote}((?:[^{quote}\\]|\\[\s\S])*+){quote}") for quote in "'\""}
_UNQUOTED: Final = re.compile(r"[^\r\n]*")
_LINE_END: Final = re.compile(r"\r\n?|\n")
_ESCAPE: Final = re.compile(r"\\(0[0-9]{0,3}|[\s\S])")
_ESCAPES: Final = dict(zip('abfnrtv"\\', '\a\b\f\n\r\t\v"\\', strict=True)) | {"$": "$$"}


class EnvTextError(ValueError):
    """Invalid line in a `.env` file. `line` starts at 1."""

    def __init__(self, line: int, message: str) -> None:
        super().__init__(message)
        self.line = line


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """One variable in an env file.

    `written` is the text between the quotes, or the rest of the line; it is None for a bare name. `template` is that
    text without escapes and comments, ready for interpolation unless it `is_literal`.
    """

    line: int
    name: str
    written: str | None = None
    template: str = ""
    is_literal: bool = False

    def value(self, interpolator: Interpolator) -> str:
        """Return the final value. Raises EnvTextError."""
        try:
            return self.template if self.is_literal else interpolator.fill(self.template)
        except InterpolationError as problem:
            raise EnvTextError(self.line, str(problem)) from problem


def decode_env(content: bytes, name: str) -> str:
    """Return the text of the env file `name`. Raises EnvTextError."""
    try:
        # As in Compose, a quoted value keeps its carriage returns, unless they are the only line ends of the file.
        return decode_text(content, name, keeps_line_ends=b"\n" in content)
    except InvalidRequestError as error:
        raise EnvTextError(error.problems[0].line, error.problems[0].message) from error


def parse_env(
    text: str,
    environment: Mapping[str, str],
    *,
    earlier: Mapping[str, str] | None = None,
    unset: list[tuple[int, str]] | None = None,
    budget: Budget | None = None,
) -> dict[str, str | None]:
    """Return the variables in order. A bare name, which inherits its value, maps to None. Raises EnvTextError.

    References are looked up in `environment`, then in the lines before, then in `earlier`, the result of previous
    files. The line and name of every reference to an unset variable are appended to `unset`.
    """
    budget = budget or Budget()
    return evaluate(assignments(text, budget), environment, earlier or {}, budget, unset)


def evaluate(
    lines: Iterable[Assignment],
    environment: Mapping[str, str],
    earlier: Mapping[str, str],
    budget: Budget,
    unset: list[tuple[int, str]] | None = None,
) -> dict[str, str | None]:
    """Like `parse_env`, for lines that are already read."""
    found: dict[str, str | None] = {}
    own = dict(earlier)
    _spend(budget, 1, steps=len(own) // 32)
    interpolator = Interpolator(ChainMap(cast("MutableMapping[str, str]", environment), own), budget)
    for one in lines:
        if one.written is not None:
            found[one.name] = own[one.name] = one.value(interpolator)
        elif one.name in environment or one.name not in found:
            found[one.name] = None
        if unset is not None:
            unset += [(one.line, name) for name in interpolator.unset]
        interpolator.unset.clear()
    return found


def parse_raw_env(text: str, budget: Budget | None = None) -> dict[str, str | None]:
    """Parse the format of `docker run --env-file`, in which everything after `=` is literal. Raises EnvTextError."""
    found: dict[str, str | None] = {}
    budget = budget or Budget()
    _spend(budget, 1, steps=len(text) // 64 + (text.count("\n") + text.count("\r")) // 4)
    for number, line in enumerate(_LINE_END.split(text), 1):
        name, mark, value = line.lstrip().partition("=")
        if name.startswith("#") or not (name or mark):
            continue
        if not name or " " in name or "\t" in name:
            raise EnvTextError(number, "expected NAME=value, without spaces in the name")
        _spend(budget, number, values=1, characters=len(line))
        found[name] = value if mark else None
    return found


def read_assignments(text: str, budget: Budget, *, is_raw: bool) -> list[Assignment]:
    """Return the lines of an env file in either format. Raises EnvTextError."""
    if not is_raw:
        return list(assignments(text, budget))
    values = parse_raw_env(text, budget).items()
    return [
        Assignment(line=1, name=name, written=value, template=value or "", is_literal=True) for name, value in values
    ]


def assignments(text: str, budget: Budget) -> Iterator[Assignment]:
    """Yield the variables of an env file without expanding them. Raises EnvTextError."""
    at, line, counted = 0, 1, 0
    _spend(budget, 1, steps=len(text) // 64 + text.count("\\") // 2)
    while (at := _end_of(_SKIPPED, text, at)) < len(text):
        line, counted = line + len(_LINE_END.findall(text, counted, at)), at
        name = _NAME.match(text, at)
        if name is None:
            raise EnvTextError(line, "expected NAME=value; quote the whole value if it has quotes or several lines")
        start, at = at, name.end()
        quote = text[at : at + 1]
        if name[2] is None:
            yield Assignment(line=line, name=name[1])
        elif quote in _QUOTED:
            quoted = _QUOTED[quote].match(text, at)
            if quoted is None:
                raise EnvTextError(line, "missing closing quote")
            at, is_literal = quoted.end(), quote == "'"
            template = quoted[1].replace("\\'", "'") if is_literal else _ESCAPE.sub(_unescape, quoted[1])
            yield Assignment(line=line, name=name[1], written=quoted[1], template=template, is_literal=is_literal)
        else:
            written = text[at : (at := _end_of(_UNQUOTED, text, at))].rstrip()
            yield Assignment(line=line, name=name[1], written=written, template=written.partition(" #")[0].rstrip())
        _spend(budget, line, values=1, characters=at - start, steps=3)


def _spend(budget: Budget, line: int, *, values: int = 0, characters: int = 0, steps: int = 0) -> None:
    if not budget.spend(values, characters, steps):
        raise EnvTextError(line, budget.exceeded)


def _end_of(pattern: re.Pattern[str], text: str, at: int) -> int:
    found = pattern.match(text, at)
    assert found is not None, "the pattern matches the empty string"
    return found.end()


def _unescape(escape: re.Match[str]) -> str:
    r"""Resolve one escape. `\0` starts three octal digits; without them only the zero is dropped."""
    code = escape[1]
    if not code.startswith("0"):
        return _ESCAPES.get(code, escape[0])
    return chr(int(code, 8)) if re.fullmatch(r"0[0-3][0-7]{2}", code) else f"\\{code[1:]}"
