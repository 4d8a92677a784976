"""Run many seeds, collect their failures, and check that every enabled fault had an effect."""

from collections.abc import Callable, Iterable

from simulations.fault_selection import FaultCoverage
from simulations.scenarios.report import Report

COVERAGE_MIN_RUNS: int = 40
"""Minimum number of runs before a fault without effect counts as a failure, since some effects are rare."""


class Batch:
    """The totals of many runs."""

    def __init__(self) -> None:
        self.runs = 0
        self.steps = 0
        self.done = 0
        self.virtual_s = 0.0
        self.failures: list[Report] = []
        self.coverage = FaultCoverage()
        self.metrics: dict[str, float] = {}

    def add(self, report: Report) -> None:
        """Add one run."""
        self.runs += 1
        self.steps += report.steps
        self.done += report.done
        self.virtual_s += report.virtual_s
        self.coverage.add(report.mood, report.effects)
        for name, amount in report.figures.items():
            self.metrics[name] = self.metrics.get(name, 0) + amount
        if not report.is_good:
            self.failures.append(report)

    @property
    def ineffective_faults(self) -> list[str]:
        """Faults that were enabled but never had an effect. Empty if there were too few runs to tell."""
        return self.coverage.ineffective() if self.runs >= COVERAGE_MIN_RUNS and not self.failures else []

    @property
    def is_good(self) -> bool:
        """Whether no run failed and every fault had an effect."""
        return not self.failures and not self.ineffective_faults


def run_batch(
    run: Callable[[int], Report],
    seeds: Iterable[int],
    *,
    failures_max: int = 3,
    tell: Callable[[Report], None] = lambda _: None,
) -> Batch:
    """Run the seeds in order, stopping after `failures_max` failures."""
    batch = Batch()
    for seed in seeds:
        report = run(seed)
        batch.add(report)
        tell(report)
        if len(batch.failures) >= failures_max:
            break
    return batch
