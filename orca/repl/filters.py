"""Output filters for shell pipelines: lines in, lines out. No I/O."""

import itertools
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from orca.errors import UNREADABLE, InvalidRequestError

Lines = Iterable[str]
HELP: Final = {
    "grep": "grep [-i] [-v] PATTERN: lines that match (-v: do not match) a regular expression",
    "head": "head [N]: the first N lines (default: 10)",
    "tail": "tail [N]: the last N lines (default: 10)",
    "count": "count: the number of lines",
    "sort": "sort [-r]: sort lines (-r: in reverse)",
    "json": "json [PATH]: select from a JSON document, as in services[].name",
}
_LINES: Final = 10


def make_filter(words: Sequence[str]) -> Callable[[Lines], Iterator[str]]:
    """Build the filter for `words`. Raises InvalidRequestError for an unknown filter or invalid arguments."""
    name, *given = words
    makers: dict[str, Callable[[list[str]], Callable[[Lines], Iterator[str]]]] = {
        "grep": _grep,
        "head": _head,
        "tail": _tail,
        "count": _count,
        "sort": _sort,
        "json": _json,
    }
    if name not in makers:
        raise InvalidRequestError(f"unknown filter {name!r}", hint=f"available filters: {', '.join(makers)}")
    return makers[name](given)


def _grep(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    flags = {word for word in given if word in {"-i", "-v", "-iv", "-vi"}}
    patterns = [word for word in given if word not in flags]
    if len(patterns) != 1:
        raise _usage("grep")
    letters = "".join(sorted(flags))
    try:
        pattern = re.compile(patterns[0], re.IGNORECASE if "i" in letters else 0)
    except re.error as error:
        raise InvalidRequestError(f"invalid regular expression {patterns[0]!r}: {error}") from error
    wants_match = "v" not in letters
    return lambda lines: (line for line in lines if (pattern.search(line) is not None) is wants_match)


def _head(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    count = _number("head", given)
    return lambda lines: itertools.islice(lines, count)


def _tail(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    count = _number("tail", given)
    return lambda lines: iter(deque(lines, maxlen=count))


def _number(name: str, given: list[str]) -> int:
    words = [word for word in given if word != "-n"]
    if not words:
        return _LINES
    if len(words) > 1 or not words[0].lstrip("-").isdecimal():
        raise _usage(name)
    return int(words[0].lstrip("-"))


def _count(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    if given:
        raise _usage("count")
    return lambda lines: iter([str(sum(1 for _ in lines))])


def _sort(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    if given not in ([], ["-r"]):
        raise _usage("sort")
    return lambda lines: iter(sorted(lines, reverse=bool(given)))


def _json(given: list[str]) -> Callable[[Lines], Iterator[str]]:
    if len(given) > 1:
        raise _usage("json")
    path = given[0].lstrip(".") if given else ""

    def pick(lines: Lines) -> Iterator[str]:
        text = "\n".join(lines)
        try:
            document = msgspec.json.decode(text)
        except UNREADABLE as error:
            hint = "add --json to the command"
            raise InvalidRequestError(f"the output is not a JSON document: {error}", hint=hint) from error
        found = _walk(document, path)
        for one in found:
            if isinstance(one, str):
                yield one
            else:
                yield from msgspec.json.format(msgspec.json.encode(one), indent=2).decode().splitlines()

    return pick


def _walk(document: Any, path: str) -> list[Any]:
    """Return the values at `path`. A missing key, or `[]` on a non-list, matches nothing."""
    found = [document]
    for step in re.findall(r"[^.\[\]]+|\[\d*\]", path):
        if step == "[]":
            found = [inner for one in found if isinstance(one, list) for inner in one]
        elif step.startswith("["):
            at = int(step[1:-1])
            found = [one[at] for one in found if isinstance(one, list) and at < len(one)]
        else:
            found = [one[step] for one in found if isinstance(one, dict) and step in one]
    return found


def _usage(name: str) -> InvalidRequestError:
    return InvalidRequestError(f"invalid arguments for {name}", hint=HELP[name])
