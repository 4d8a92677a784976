"""Measure rows on this checkout and on release 0.6.0, and compare the two.

Both clusters run at once and take turns, because a machine's speed drifts from one minute to the next.
"""

import contextlib
import enum
import operator
import statistics
import time
import traceback
from typing import NamedTuple

from simulations.bench.report import Measurement, print_progress
from simulations.bench.system.held_writes.projects import Projects
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.support.hosts.releases import RELEASE_0_6, export_commit, working_tree

CHECKOUT = "this checkout"


class Goal(enum.Enum):
    """What a goal limits: the result itself, its ratio to release 0.6.0's, or how much it adds to that."""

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
        """Return the measurement. `baseline` is release 0.6.0's result, or None."""
        goal = self.goal
        if self.goal_of is Goal.ADDED:
            goal = None if baseline is None else baseline + goal
        return Measurement(
            bench="takeover",
            what=self.what,
            unit=self.unit,
            result=self.result,
            limit=baseline,
            limit_name=RELEASE_0_6,
            goal=goal,
            is_goal_of_ratio=self.goal_of is Goal.RATIO,
            is_goal_minimum=self.unit.endswith("/s"),
        )


@contextlib.contextmanager
def projects_of(release, options):
    """Yield the projects of a new cluster."""
    configure = operator.methodcaller("use_transport", options.transport)
    settings = {"has_registry": True, "is_on_disk": not options.in_memory, "has_workstation": False}
    with running_cluster([current_docker()] * 3, release=release, configure=configure, **settings) as cluster:
        yield Projects(cluster, is_database_full=options.full_database)


def measure_row(measure, clusters, seconds, turns):
    """Yield the checkout's figures of one row beside release 0.6.0's, each as the median of its turns."""
    figures = {}
    results = {name: {} for name in clusters}
    for _ in range(turns):
        for name, projects in clusters.items():
            for figure in measure(projects, seconds):
                print_progress(f"{name}: {figure.what}: {figure.result:.4g} {figure.unit}")
                figures[figure.what] = figure
                results[name].setdefault(figure.what, []).append(figure.result)

    for what, own in results[CHECKOUT].items():
        released = results.get(RELEASE_0_6, {}).get(what)
        baseline = None if released is None else statistics.median(released)
        yield figures[what]._replace(result=statistics.median(own)).beside(baseline)


def compare_releases(rows, turns, options):
    """Yield the checkout's figures for the selected `rows`, with release 0.6.0's as their baseline."""
    selected = {row: measure for row, measure in rows.items() if not options.row or row in options.row}
    if not selected:
        return

    failed = []
    with contextlib.ExitStack() as stack:
        clusters = {CHECKOUT: stack.enter_context(projects_of(working_tree(), options))}
        if not options.no_baseline:
            clusters[RELEASE_0_6] = stack.enter_context(projects_of(export_commit(RELEASE_0_6), options))

        for row, measure in selected.items():
            began_at = time.monotonic()
            try:
                yield from measure_row(measure, clusters, options.seconds, turns)
            except (AssertionError, OSError):  # the other rows can still use the clusters
                traceback.print_exc()
                failed.append(row)
            print_progress(f"{row} took {time.monotonic() - began_at:.0f} s")
    assert not failed, f"these rows failed: {', '.join(failed)}"
