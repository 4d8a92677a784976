"""Parse shell lines: `command | filter > file`, chained with `&&`, or a question. No I/O.

A leading `orca` is optional.
"""

import re
import shlex
from collections.abc import Callable, Sequence
from itertools import pairwise, takewhile
from typing import Final

import msgspec

from orca.errors import InvalidRequestError

_PIPE: Final = "|"
_AND: Final = "&&"
_PROGRAM: Final = "orca"
_APOSTROPHE: Final = re.compile(r"(?<=\w)'(?=\w)")
_WRITE, _APPEND = "\0>", "\0>>"
"""Stand for unquoted redirections, to tell them from arguments. No argument can contain NUL."""
_QUOTED_OR_REDIRECT: Final = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|#.*|(?<!\S)(>>?)""")
_QUESTION: Final = re.compile(r"\s*(?:orca\s+)?(?P<question>[^|#\s][^|\n]*?\?)(?P<rest>\s*|\s*\|.*|\s+>.*)", re.DOTALL)
_QUOTED: Final = r""""[^"]*"|(?<!\w)'[^']*'"""
_BEFORE_FILTERS: Final = re.compile(
    rf"\s*(?:orca\s+)?(?P<stage>(?:{_QUOTED}|[^|])*?)(?P<rest>\s*\|.*|\s+#.*|\s*)", re.DOTALL
)
_WORD: Final = re.compile(rf"(?:{_QUOTED}|\S)+")
_COMMAND_SYNTAX: Final = re.compile(r"--?\w.*|--|&&|.*\\")
"""Flags, chains and backslashes, which no sentence has."""
_TAKE_ANY_TEXT: Final = frozenset({"exec", "run", "cp", "watch", "help"})


class Redirect(msgspec.Struct, frozen=True):
    """The file that receives a command's output."""

    path: str
    appends: bool = False


class Pipeline(msgspec.Struct, frozen=True):
    """Arguments of a command and of each of its output filters."""

    command: tuple[str, ...]
    filters: tuple[tuple[str, ...], ...] = ()
    redirect: Redirect | None = None


def is_incomplete(text: str) -> bool:
    """Return whether the line continues: it has an open quote or ends with a backslash, `|` or `&&`."""
    if text.rstrip(" ").endswith("\\"):
        return True
    try:
        words = _words(text)
    except ValueError:
        return True
    return bool(words) and words[-1] in (_PIPE, _AND)


def as_question(text: str, is_sentence: Callable[[Sequence[str]], bool]) -> str | None:
    """Return the `ask` command for a line that is a sentence without a `?`, or None for any other line.

    `is_sentence` gets the words before the first filter. The question includes any `>`, so that "is latency > 1s"
    overwrites no file.
    """
    line = _BEFORE_FILTERS.fullmatch(text)
    if line is None or text.lstrip().startswith("#"):
        return None
    marked = _QUESTION.fullmatch(text)
    if marked is not None and _is_question(marked["question"]):
        return None

    words = _WORD.findall(line["stage"])
    if any(_COMMAND_SYNTAX.fullmatch(word) for word in words):
        return None
    before_redirect = list(takewhile(lambda word: not word.startswith(">"), words))
    if not is_sentence(before_redirect):
        return None
    return f"ask -- {shlex.quote(line['stage'])}{line['rest']}"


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
    redirect = None
    if len(words) > 1 and words[-2] in {_WRITE, _APPEND} and words[-1] not in {_WRITE, _APPEND, _PIPE}:
        words, redirect = words[:-2], Redirect(words[-1], appends=words[-2] == _APPEND)
    if _WRITE in words or _APPEND in words or (redirect and not words):
        raise InvalidRequestError(
            "`>` and `>>` must follow a command and be followed by one file name",
            hint="export web > web.toml; quote a literal '>'",
        )
    command, *filters = _split_at(words, _PIPE)
    if command[:1] == (_PROGRAM,):
        command = command[1:]
    if not (command and all(filters)):
        raise InvalidRequestError("missing command next to `|` or `&&`", hint="logs web | grep error | tail 5")
    return Pipeline(command, tuple(filters), redirect)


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


def _is_question(text: str) -> bool:
    """Return whether `text`, which ends in `?`, is a question rather than a command with such an argument."""
    words = text.split()
    return words[0] not in _TAKE_ANY_TEXT and words[0] != "?" and {_AND, "--", "#"}.isdisjoint(words)


def _words(text: str) -> list[str]:
    """Split `text` like a POSIX shell, with each unquoted `|` as its own word."""
    found = _QUESTION.fullmatch(text)
    if found is not None and _is_question(question := found["question"]):
        if not question.startswith("ask "):
            return ["ask", *(["--"] if question.startswith("-") else []), question, *_words(found["rest"])]
        text = re.sub(r"(?<!\S)>", r"\\>", question) + found["rest"]
    if text.lstrip().startswith("ask ") and '"' not in text:
        text = _APOSTROPHE.sub(r"\'", text)  # allow apostrophes in questions: `ask why isn't web up`
    text = _QUOTED_OR_REDIRECT.sub(lambda one: f" \0{one[1]} " if one[1] else one[0], text)
    reader = shlex.shlex(text, posix=True, punctuation_chars=_PIPE)
    reader.whitespace_split = True
    reader.commenters = "#"
    words: list[str] = []
    for word in reader:
        if set(word) == {_PIPE} and len(word) > 1:
            raise ValueError("`||` is not supported")
        words.append(word)
    return words
