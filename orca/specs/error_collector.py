"""Collect a file's problems so that they can be reported together."""

from collections.abc import Iterable
from typing import Final

import msgspec

from orca.errors import InvalidSpecError, Problem

PROBLEMS_MAX: Final = 200
"""Limit on reported problems, so that a hostile file cannot inflate the response."""

_SHOWN_MAX: Final = 60


class Fault(msgspec.Struct, frozen=True):
    """Validation failure in a spec. `path` names the field (`routes[0].port`).

    `is_about_ports` marks faults that are meaningless if the service's ports could not be read.
    """

    path: str
    message: str
    allowed: str = ""
    is_about_ports: bool = False


def shown(value: object) -> str:
    """Quote and truncate `value` for a message."""
    if isinstance(value, bool):
        return "true" if value else "false"
    text = repr(value[: _SHOWN_MAX + 1] if isinstance(value, str) else value)
    return text if len(text) <= _SHOWN_MAX + 2 else text[:_SHOWN_MAX] + "…"


class Findings:
    """Errors and ignored settings of one file, in the order found."""

    def __init__(self, file: str) -> None:
        self.file = file
        self.problems: list[Problem] = []
        self.ignored: list[Problem] = []
        self.dropped = 0

    def refuse(self, line: int, key: str, message: str, allowed: str = "", *, file: str = "") -> None:
        """Record an error. `file` names another file of the same project."""
        found = Problem(message=message, file=file or self.file, line=line, key=key, allowed=allowed)
        if found in self.problems:
            return
        if len(self.problems) >= PROBLEMS_MAX:
            self.dropped += 1
            return
        self.problems.append(found)

    def ignore(self, line: int, key: str, message: str, *, file: str = "") -> None:
        """Record a harmless setting that has no effect."""
        found = Problem(message=message, file=file or self.file, line=line, key=key)
        if len(self.ignored) < PROBLEMS_MAX and found not in self.ignored:
            self.ignored.append(found)


def in_order(problems: Iterable[Problem]) -> tuple[Problem, ...]:
    """Sort `problems` by file and line, stably."""
    return tuple(sorted(problems, key=lambda problem: (problem.file, problem.line)))


def to_error(findings: Iterable[Findings], outcome: str = "nothing was deployed") -> InvalidSpecError:
    """Build one error with all problems in `findings`. `outcome` states the consequence."""
    every = list(findings)
    problems = in_order(problem for one in every for problem in one.problems)
    dropped = sum(one.dropped for one in every)
    if dropped:
        problems += (Problem(message=f"{dropped} more problems are not shown", file=problems[-1].file),)
    files = sorted({problem.file for problem in problems if problem.file})
    count = len(problems)
    where = ", ".join(files[:3]) + (" and others" if len(files) > 3 else "")
    what = "problem" if count == 1 else "problems"
    return InvalidSpecError(
        f"{count} {what} in {where or 'the input'}; {outcome}. First: {problems[0]}",
        problems=problems,
    )
