"""Collect a file's problems so that they can be reported together."""

from collections.abc import Iterable
from typing import Final

import msgspec

from orca.errors import InvalidSpecError, Problem
from orca.specs.budget import Budget

PROBLEMS_MAX: Final = 200
"""Limit on reported problems, so that a hostile file cannot inflate the response."""

_SHOWN_MAX: Final = 60
_TEXT_MAX: Final = 4_000
_PROBLEM_STEPS: Final = 100
_SMALLER: Final = "repeat less with aliases, include, extends, variables and ranges, or split the project"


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


def too_many(path: str, what: str, count: int, count_max: int) -> Fault:
    """Return the fault of `count` things, which `what` names in the plural."""
    return Fault(path, f"too many {what}: {count}", f"at most {count_max}")


def too_long(path: str, what: str, text: str, characters_max: int) -> Fault:
    """Return the fault of a long `text`. It is not shown, because it may be a credential."""
    return Fault(path, f"the {what} is too long: {len(text)} characters", f"at most {characters_max}")


def invalid(path: str, what: str, text: str, allowed: str, characters_max: int) -> Fault:
    """Return the fault of a rejected `text`: its length if that is above `characters_max`, and else its form."""
    if len(text) > characters_max:
        return too_long(path, what, text, characters_max)
    return Fault(path, f"invalid {what} {shown(text)}", allowed)


class Findings:
    """Errors and ignored settings of one file, in the order found. `budget` is that of the whole load.

    A file that comes without its `.env` `requires_variables`: an empty string would replace each of its passwords.
    """

    def __init__(self, file: str, budget: Budget | None = None, *, requires_variables: bool = False) -> None:
        self.file = file
        self._requires_variables = requires_variables
        self.budget = budget or Budget()
        self.problems: list[Problem] = []
        self.ignored: list[Problem] = []
        self.dropped = 0
        self._seen: set[Problem] = set()

    def spend(self, line: int, file: str = "", *, values: int = 0, characters: int = 0, steps: int = 0) -> None:
        """Charge the budget for what is at `line`. Raises InvalidSpecError, which ends the load."""
        if not self.budget.spend(values, characters, steps):
            raise self.over_budget(line, file)

    def over_budget(self, line: int, file: str = "", cause: str = "") -> InvalidSpecError:
        """Return the error for a budget that ran out at `line`, with the problems found so far."""
        found = Problem(message=f"{self.budget.exceeded} {cause}".strip(), file=file or self.file, line=line)
        problems = in_order((found, *self.problems))
        return InvalidSpecError(f"{found}; nothing was changed", problems=problems, hint=_SMALLER)

    def refuse(self, line: int, key: str, message: str, allowed: str = "", *, file: str = "") -> None:
        """Record an error. `file` names another file of the same project."""
        self.spend(line, file, steps=_PROBLEM_STEPS + (len(message) + len(allowed)) // 16)
        message, allowed = message[:_TEXT_MAX], allowed[:_TEXT_MAX]
        found = Problem(message=message, file=file or self.file, line=line, key=key[:_TEXT_MAX], allowed=allowed)
        if found in self._seen:
            return
        if len(self.problems) >= PROBLEMS_MAX:
            self.dropped += 1
            return
        self._seen.add(found)
        self.problems.append(found)

    def ignore(self, line: int, key: str, message: str, *, file: str = "") -> None:
        """Record a harmless setting that has no effect."""
        found = Problem(message=message[:_TEXT_MAX], file=file or self.file, line=line, key=key)
        if len(self.ignored) < PROBLEMS_MAX and found not in self._seen:
            self._seen.add(found)
            self.ignored.append(found)

    def note_unset(self, line: int, name: str, *, file: str = "") -> None:
        """Record that the file uses a variable that has no value."""
        if self._requires_variables:
            self.refuse(line, "", f"variable {shown(name)} is not set", "its value, or ${secrets.NAME}", file=file)
        else:
            self.ignore(line, "", f"variable {shown(name)} is not set; using an empty string", file=file)


def is_over_budget(error: InvalidSpecError) -> bool:
    """Return whether a load was stopped at a limit, so that there is no point in repeating it."""
    return error.hint == _SMALLER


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
