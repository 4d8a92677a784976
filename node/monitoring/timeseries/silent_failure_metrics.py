"""Feed this node's requests and logs to the detectors, and report their findings as metrics."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from consensus.state.cluster import ClusterState
from node.core.clock.node_clock import host_clock
from node.core.monitoring.traffic_report import Rejection
from node.core.state.observed_state_watch import WatchedObservedTable
from node.monitoring.alert_rules.services import REJECTED_PATHS, STALLED_FOR
from node.monitoring.silent_failures.rejected_paths import RejectedPaths
from node.monitoring.silent_failures.stalled_work import WorkLog
from node.monitoring.timeseries.handovers import handovers_of
from node.monitoring.timeseries.series_names import rejection_subject, replica_subject
from node.proxy.request_metrics import ServiceTraffic
from orca.model.ids import AllocationId, ServiceId
from orca.timing.clock_rng_ids import Clock


class SilentFailures:
    """`metrics` has the failing subjects by metric, as of the last `step`."""

    def __init__(self, state: Callable[[], ClusterState], observed: WatchedObservedTable, clock: Clock) -> None:
        self._state = state
        self._observed = observed
        self._clock = clock
        self._paths: dict[ServiceId, RejectedPaths] = {}
        self._logs: dict[AllocationId, WorkLog] = {}
        self._latest_logs: dict[ServiceId, WorkLog] = {}
        self.metrics: dict[str, dict[str, float]] = {}

    def add_lines(self, allocation: AllocationId, times_ms: Sequence[int], texts: Sequence[str]) -> None:
        """Take new output of a replica on this node."""
        replica = self._state().allocations.get(allocation)
        status = self._observed.statuses.get(allocation)
        if replica is None or status is None or status.started_at_ms is None or self._state().spec_of(replica).is_job:
            return

        log = self._logs.get(allocation)
        if log is None or log.started_ms != status.started_at_ms:
            log = WorkLog(status.started_at_ms, self._latest_logs.get(replica.service))
            self._logs[allocation] = log
            self._latest_logs[replica.service] = log
        log.add(times_ms, texts)

    def rejections(self, service: ServiceId) -> tuple[Rejection, ...]:
        """Return the paths of `service` that no longer work."""
        return tuple(self._paths[service].found) if service in self._paths else ()

    def step(self, traffic: Mapping[ServiceId, ServiceTraffic]) -> None:
        """Take the proxy's counters, every few seconds."""
        state = self._state()
        self._logs = {replica: log for replica, log in self._logs.items() if replica in state.allocations}
        self._latest_logs = {service: log for service, log in self._latest_logs.items() if service in state.services}
        self._paths = {
            service: self._paths.get(service) or RejectedPaths(partial(self._changes_ms, service))
            for service in traffic
        }

        rejected = {}
        for service, paths in self._paths.items():
            paths.step(traffic[service], self._clock.wall())
            for rejection in paths.found:
                rejected[rejection_subject(service, rejection.status)] = 1.0
        self.metrics = {REJECTED_PATHS: rejected, STALLED_FOR: dict(self._stalled(state))}

    def _stalled(self, state: ClusterState) -> Iterator[tuple[str, float]]:
        now_ms = host_clock(self._clock).wall()
        for allocation, log in self._logs.items():
            if not log.has_trace:
                continue  # true of nearly every replica, and much cheaper to check than the rest

            status = self._observed.statuses.get(allocation)
            if status is None or not status.is_ready or status.started_at_ms != log.started_ms:
                continue  # other rules cover a process that has ended

            replica = state.allocations[allocation]
            if stalled_ms := log.stalled_ms(now_ms, is_server=bool(state.spec_of(replica).ports)):
                yield replica_subject(replica.service, replica.slot, allocation), stalled_ms / 1000

    def _changes_ms(self, service: ServiceId) -> list[int]:
        return [handover.began_ms for handover in handovers_of(self._state(), service)]
