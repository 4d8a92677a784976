"""The result of a simulation run."""

from typing import Any

import msgspec

from simulations.checker_base import Violation
from simulations.fault_selection import FaultMix


class Report(msgspec.Struct, kw_only=True):
    """The result of one seed. The same seed always gives the same `digest`. `figures` holds the run's metrics."""

    scenario: str
    seed: int
    digest: str
    mood: FaultMix
    violations: list[Any]
    effects: dict[str, int]
    actions: int = 0
    steps: int = 0
    virtual_s: float = 0.0
    done: int = 0
    unknown: int = 0
    failed: int = 0
    figures: dict[str, float] = {}

    @property
    def is_good(self) -> bool:
        """Whether there were no violations."""
        return not self.violations

    @property
    def found_by(self) -> list[str]:
        """The checkers that reported violations, in order of their first."""
        names: dict[str, None] = {}
        for violation in self.violations:
            assert isinstance(violation, Violation)
            names[violation.checker] = None
        return list(names)

    def __str__(self) -> str:
        head = f"{self.scenario} seed {self.seed}: {'ok' if self.is_good else 'FAILED'}, {self.done} operations done, "
        head += f"{self.unknown} unknown, {self.failed} failed, {self.steps} steps in {self.virtual_s:.0f} virtual s"
        return f"{head} [{self.mood}] {self.digest[:12]}"
