"""Probe a node's replicas as `node.workloads.health.probe_runner` does, with the real monitor on virtual time."""

from collections.abc import Callable
from typing import Final

from node.workloads.health.machine import HealthMonitor, HealthTransition, ProbeKind
from orca.model.ids import AllocationId
from orca.model.spec.service import ServiceSpec
from orca.timing.clock_rng_ids import Clock
from simulations.nodes.container_engine import Engine
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.world import RandomStream, Timer

RESPONSE_S: Final = 0.005


class Prober:
    """Runs one health monitor per replica and passes its transitions to `publish`."""

    def __init__(
        self,
        life: ProcessLifetime,
        engine: Engine,
        chance: RandomStream,
        clock: Clock,
        publish: Callable[[AllocationId, HealthTransition], None],
    ) -> None:
        self._lifetime = life
        self._engine = engine
        self._rng = chance
        self._clock = clock
        self._publish = publish
        self._watched: dict[AllocationId, HealthMonitor] = {}
        self._timers: dict[AllocationId, Timer] = {}

    def start(self, allocation: AllocationId, spec: ServiceSpec) -> None:
        """Monitor a replica that starts now, replacing any earlier monitor. Initial transitions are deferred."""
        self.stop(allocation)
        monitor = HealthMonitor(spec.startup, spec.readiness, spec.liveness, self._clock.now(), spec.deploy.deadline_s)
        self._watched[allocation] = monitor
        self._lifetime.after(0.0, lambda: self._begin(allocation, monitor))

    def stop(self, allocation: AllocationId) -> None:
        """Stop monitoring a replica."""
        self._watched.pop(allocation, None)
        timer = self._timers.pop(allocation, None)
        if timer is not None:
            timer.cancel()

    def _begin(self, allocation: AllocationId, monitor: HealthMonitor) -> None:
        if self._is_watched(allocation, monitor):
            self._report(allocation, monitor, monitor.on_started())
            self._turn(allocation, monitor)

    def _is_watched(self, allocation: AllocationId, monitor: HealthMonitor) -> bool:
        return self._watched.get(allocation) is monitor

    def _turn(self, allocation: AllocationId, monitor: HealthMonitor) -> None:
        """Send the probes that are due and schedule the next check."""
        if not self._is_watched(allocation, monitor) or monitor.is_over():
            return
        for kind in monitor.due(self._clock.now()):
            self._probe(allocation, monitor, kind)
        pause_s = monitor.deadline() - self._clock.now()
        timer = self._timers.pop(allocation, None)
        if timer is not None:
            timer.cancel()
        if pause_s < float("inf"):
            self._timers[allocation] = self._lifetime.after(max(0.0, pause_s), lambda: self._turn(allocation, monitor))

    def _probe(self, allocation: AllocationId, monitor: HealthMonitor, kind: ProbeKind) -> None:
        def answer() -> None:
            if not self._is_watched(allocation, monitor):
                return
            is_well, now = self._engine.responds(allocation), self._clock.now()
            detail = "it answers" if is_well else "no answer"
            found = monitor.on_result(kind, is_well, detail, now) or monitor.explain(now)
            self._report(allocation, monitor, found)
            self._turn(allocation, monitor)

        self._lifetime.after(self._rng.pause_s(RESPONSE_S), answer)

    def _report(self, allocation: AllocationId, monitor: HealthMonitor, found: list[HealthTransition]) -> None:
        monitor.check_invariants()
        for transition in found:
            if self._is_watched(allocation, monitor):
                self._publish(allocation, transition)
