"""Give each project that fails over its verdict. The forecasts run in a thread, and only if their inputs changed."""

from collections.abc import Callable, Collection
from typing import Final

import trio

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.forecast import copy_inputs
from consensus.state.cluster import ClusterState
from consensus.verdict.dependencies import Dependencies
from consensus.verdict.inputs import dependency_inputs, forecast_inputs
from consensus.verdict.loss_gaps import Gaps, loss_gaps
from consensus.verdict.views import Verdicts
from orca.model.failover.views import FailoverView
from orca.model.ids import ProjectName

_REST_FACTOR: Final = 10
"""A caller that `may_lag` reuses forecasts for this many times as long as they took."""


class VerdictDriver:
    """`situation` returns the scheduler's present inputs."""

    def __init__(self, situation: Callable[[], SchedulingContext]) -> None:
        self._situation = situation
        self._lock = trio.Lock()
        self._inputs: dict[ProjectName, object] = {}
        self._gaps: Gaps = {}
        self._rest_until = 0.0
        self._needed: dict[ProjectName, set[ProjectName]] = {}
        self._needed_inputs: object = None

    async def views(self, only: Collection[str] = (), *, may_lag: bool = False) -> tuple[FailoverView, ...]:
        """Return the views of all projects that fail over, or `only` of those named, with their protection."""
        async with self._lock:
            situation = self._situation()
            is_resting = may_lag and trio.current_time() < self._rest_until
            if not is_resting and dependency_inputs(situation.state) != self._needed_inputs:
                await self._find_needed(situation.state)
                situation = self._situation()  # the state has gone on meanwhile

            verdicts = Verdicts(situation, only)
            due = [name for name in verdicts.undecided if not is_resting or name not in self._gaps]
            if due:
                await self._refresh(situation, due)
            return verdicts.views(self._gaps)

    async def _find_needed(self, state: ClusterState) -> None:
        """Find the projects whose changes can alter each verdict. That reads every setting, so it needs a thread."""
        inputs = dependency_inputs(state)
        records = list(state.services.values())
        projects = list(state.failover)
        self._needed = await trio.to_thread.run_sync(lambda: Dependencies(records).needed_projects(projects))
        self._needed_inputs = inputs

    async def _refresh(self, situation: SchedulingContext, names: list[ProjectName]) -> None:
        inputs = forecast_inputs(situation, self._needed)
        changed = [name for name in names if inputs[name] != self._inputs.get(name)]
        if not changed:
            return

        began_at = trio.current_time()
        state, observed = copy_inputs(situation.state, situation.observed)
        fresh = await trio.to_thread.run_sync(loss_gaps, state, observed, situation.now_ms, changed)
        self._rest_until = began_at + (trio.current_time() - began_at) * _REST_FACTOR

        self._gaps = {name: gaps for name, gaps in (self._gaps | fresh).items() if name in inputs}
        self._inputs = {name: inputs[name] if name in fresh else self._inputs[name] for name in self._gaps}
