"""Measure rows on this checkout and on the last release, and compare the two."""

import enum
import operator
import time
import traceback
from typing import NamedTuple

from simulations.bench.report import Measurement, print_progress
from simulations.bench.system.held_writes.projects import Projects
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.support.hosts.releases import LAST_RELEASE, export_commit, working_tree


class Goal(enum.Enum):
    """What a goal limits: the result itself, its ratio to the last release's, or how much it adds to that."""

    RESULT = enum.auto()
    RATIO = enum.auto()
    ADDED = enum.auto()


class Figure(NamedTuple):
    """A result with its goal, which is a minimum for a rate and otherwise a maximum."""

    what: str
    result: float
    unit: str
    goal: float | None = None
    goal_of: Goal = Goal.RESULT

    def beside(self, baseline):
        """Return the measurement. `baseline` is the last release's result, or None."""
        goal = self.goal
        if self.goal_of is Goal.ADDED:
            goal = None if baseline is None else baseline + goal
        return Measurement(
            bench="takeover",
            what=self.what,
            unit=self.unit,
            result=self.result,
            limit=baseline,
            limit_name=LAST_RELEASE,
            goal=goal,
            is_goal_of_ratio=self.goal_of is Goal.RATIO,
            is_goal_minimum=self.unit.endswith("/s"),
        )


def measure_release(name, release, rows, options):
    """Return the figures of `rows` on a new cluster, and the rows that have failed."""
    figures = []
    failed = []
    configure = operator.methodcaller("use_transport", options.transport)
    settings = {"has_registry": True, "is_on_disk": not options.in_memory, "has_workstation": False}
    with running_cluster([current_docker()] * 3, release=release, configure=configure, **settings) as cluster:
        projects = Projects(cluster, is_database_full=options.full_database)
        for row, measure in rows.items():
            began_at = time.monotonic()
            try:
                for figure in measure(projects, options.seconds):
                    print_progress(f"{name}: {figure.what}: {figure.result:.4g} {figure.unit}")
                    figures.append(figure)
            except (AssertionError, OSError):  # the other rows can still use the cluster
                traceback.print_exc()
                failed.append(f"{row} on {name}")
            print_progress(f"{name}: {row} took {time.monotonic() - began_at:.0f} s")
    return figures, failed


def compare_releases(rows, options):
    """Yield the checkout's figures for the selected `rows`, with the last release's as their baseline."""
    selected = {row: measure for row, measure in rows.items() if not options.row or row in options.row}
    if not selected:
        return

    figures, failed = measure_release("this checkout", working_tree(), selected, options)
    baselines = {}
    if not options.no_baseline:
        released, failed_in_release = measure_release(LAST_RELEASE, export_commit(LAST_RELEASE), selected, options)
        baselines = {figure.what: figure.result for figure in released}
        failed += failed_in_release

    for figure in figures:
        yield figure.beside(baselines.get(figure.what))
    assert not failed, f"these rows failed: {', '.join(failed)}"
