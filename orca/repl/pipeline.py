"""Parse shell lines: `command | filter | filter`, chained with `&&`. A leading `orca` is optional. No I/O."""

import re
import shlex
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import msgspec

from orca.errors import InvalidRequestError

_PIPE: Final = "|"
_AND: Final = "&&"
_PROGRAM: Final = "orca"
_APOSTROPHE: Final = re.compile(r"(?<=\w)'(?=\w)")


class Pipeline(msgspec.Struct, frozen=True):
    """Arguments of a command and of each of its output filters."""

    command: tuple[str, ...]
    filters: tuple[tuple[str, ...], ...] = ()


def is_incomplete(text: str) -> bool:
    """Return whether the line continues: it has an open quote or ends with a backslash, `|` or `&&`."""
    if text.rstrip(" ").endswith("\\"):
        return True
    try:
        words = _words(text)
    except ValueError:
        return True
    return bool(words) and words[-1] in (_PIPE, _AND)


def parse(text: str) -> tuple[Pipeline, ...]:
    """Parse a line into pipelines. Empty lines and comments (`# …`) have none.

    Raises InvalidRequestError for an open quote or a missing operand of `|` or `&&`.
    """
    try:
        words = _words(text.replace("\\\n", " "))
    except ValueError as error:
        raise InvalidRequestError(f"cannot parse the line: {error}", hint="close the quote") from error
    return tuple(_pipeline(step) for step in _split_at(words, _AND)) if words else ()


def _pipeline(words: Sequence[str]) -> Pipeline:
    command, *filters = _split_at(words, _PIPE)
    if command[:1] == (_PROGRAM,):
        command = command[1:]
    if not (command and all(filters)):
        raise InvalidRequestError("missing command next to `|` or `&&`", hint="logs web | grep error | tail 5")
    return Pipeline(command, tuple(filters))


def _split_at(words: Sequence[str], mark: str) -> list[tuple[str, ...]]:
    """Split `words` at each `mark`."""
    places = [-1, *(at for at, word in enumerate(words) if word == mark), len(words)]
    return [tuple(words[start + 1 : end]) for start, end in pairwise(places)]


def last_stage(text: str) -> tuple[list[str], str, bool]:
    """Return the last stage's complete words, its partial word, and whether it is a filter."""
    before, _, stage = text.rpartition(_AND)[2].rpartition(_PIPE)
    try:
        words = shlex.split(stage)
    except ValueError:
        words = stage.split()
    if words[:1] == [_PROGRAM] and stage.strip() != _PROGRAM:
        words = words[1:]
    if not stage or stage[-1].isspace() or not words:
        return words, "", bool(before)
    return words[:-1], words[-1], bool(before)


def _words(text: str) -> list[str]:
    """Split `text` like a POSIX shell, with each unquoted `|` as its own word."""
    if text.lstrip().startswith("ask ") and '"' not in text:
        text = _APOSTROPHE.sub(r"\'", text)  # allow apostrophes in questions: `ask why isn't web up`
    reader = shlex.shlex(text, posix=True, punctuation_chars=_PIPE)
    reader.whitespace_split = True
    reader.commenters = "#"
    words: list[str] = []
    for word in reader:
        if set(word) == {_PIPE} and len(word) > 1:
            raise ValueError("`||` is not supported")
        words.append(word)
    return words
