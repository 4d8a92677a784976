"""Benchmark results and the table that prints them."""

import os
import sys
from collections.abc import Iterable
from typing import Final

import msgspec

_COLUMNS: Final = ("bench", "what", "result", "limit", "ratio", "goal", "verdict")


class Measurement(msgspec.Struct, frozen=True, kw_only=True):
    """One result, with the baseline (`limit`) measured in the same run.

    `goal` is the highest acceptable value, either of the ratio or of the result itself. With `is_goal_minimum`, it is
    the lowest.
    """

    bench: str
    what: str
    unit: str
    result: float
    limit: float | None = None
    limit_name: str = ""
    goal: float | None = None
    is_goal_of_ratio: bool = True
    is_goal_minimum: bool = False

    @property
    def ratio(self) -> float | None:
        """The result divided by the baseline."""
        return self.result / self.limit if self.limit else None

    @property
    def verdict(self) -> str:
        """Either "met" or "MISSED"; empty if there is no goal."""
        value = self.ratio if self.is_goal_of_ratio else self.result
        if self.goal is None or value is None:
            return ""
        is_met = value >= self.goal if self.is_goal_minimum else value <= self.goal
        return "met" if is_met else "MISSED"

    def cells(self) -> tuple[str, ...]:
        """Format the table cells."""
        subject = "ratio" if self.is_goal_of_ratio else self.unit
        relation = ">=" if self.is_goal_minimum else "<="
        goal = "" if self.goal is None else f"{subject} {relation} {self.goal:g}"
        limit = "" if self.limit is None else f"{self.limit:.4g} {self.unit} {self.limit_name}".rstrip()
        ratio = "" if self.ratio is None else f"{self.ratio:.2f}"
        return (self.bench, self.what, f"{self.result:.4g} {self.unit}", limit, ratio, goal, self.verdict)


def show(lines: Iterable[Measurement]) -> None:
    """Print the table and the host's load average."""
    rows = [_COLUMNS, *(line.cells() for line in lines)]
    widths = [max(len(row[column]) for row in rows) for column in range(len(_COLUMNS))]
    for row in rows:
        print("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    print("load average " + " ".join(f"{load:.2f}" for load in os.getloadavg()) + f", {os.cpu_count()} cores")


def print_progress(text: str) -> None:
    """Print a progress message to standard error."""
    print(text, file=sys.stderr, flush=True)
