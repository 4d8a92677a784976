"""Sample metrics every second, store them every minute, and record threshold events."""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, Protocol

import structlog
import trio
from msgspec.structs import replace

from node.core.monitoring.traffic_report import RecentRequests, TrafficReport
from node.monitoring.alert_rules.services import ERROR_STREAK, STALL_STREAK
from node.monitoring.timeseries.aggregation import Minute, Recorder
from node.monitoring.timeseries.custom_alert_rules import CustomRules
from node.monitoring.timeseries.handovers import Handover
from node.monitoring.timeseries.replica_usage import ReplicaUsage
from node.monitoring.timeseries.request_rates import FailureStreaks, RequestRates, TrafficFigures, TrafficMetrics
from node.monitoring.timeseries.series_names import NODE, read_subject, service_subject
from node.monitoring.timeseries.silent_failure_metrics import SilentFailures
from node.monitoring.timeseries.store import SeriesStore
from node.monitoring.timeseries.thresholds import Exceeded, ThresholdMonitor, threshold_message
from node.monitoring.timeseries.traffic_context import TrafficContext
from node.monitoring.timeseries.traffic_windows import STEP_S
from node.proxy.request_metrics import ServiceTraffic
from node.store.event_log import EventLog
from orca.errors import OrcaError
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX, OwnRule
from orca.model.events import EventKind, Severity, VolumeSize
from orca.model.ids import NodeId, ServiceId
from orca.model.monitoring.views import StatsView
from orca.model.replicas.allocation import Allocation
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock

POLL_S: Final = 5.0
"""Each poll of a container costs a few milliseconds; polling every second would dominate an idle node's CPU use."""
POLLS_PER_S: Final = 10
DISKS_S: Final = 10
"""Disks and certificates change slowly, and reading them may block."""
SPACE_LOW: Final = 0.1
"""Below this free share, an alert may be raised, and so the volumes are measured."""
VOLUMES_S: Final = 60.0
VOLUMES_TIMEOUT_S: Final = 20.0
_log = structlog.get_logger("orca.figures")


class ReplicaSource(Protocol):
    """The replicas on this node."""

    def own(self) -> Sequence[Allocation]:
        """Return this node's replicas."""
        ...

    async def measure(self, replicas: Sequence[Allocation]) -> tuple[StatsView, ...]:
        """Return the current resource usage of `replicas`."""
        ...


class Proxy(Protocol):
    """The proxy's counters."""

    def services(self) -> Mapping[ServiceId, ServiceTraffic]:
        """Return the responses of each service since startup."""
        ...

    def queues(self) -> Mapping[ServiceId, float]:
        """Return the fraction of each non-empty request queue that is in use."""
        ...

    def take_active_services(self) -> Collection[ServiceId]:
        """Return the scale-to-zero services that were used since the last call."""
        ...


class NodeSource(Protocol):
    """Host metrics."""

    def quick(self) -> Mapping[str, float]:
        """Return the metrics that are cheap to read."""
        ...

    def slow(self) -> Mapping[str, float]:
        """Return the disk and certificate metrics. Blocks."""
        ...


class MetricsCollector:
    """Collects one node's metrics. `clock_offset_s` returns by how much the host's clock is wrong.

    `largest_volumes` describes what uses the node's space, or with True only that of its pool.
    """

    def __init__(  # noqa: PLR0913 - the sources and sinks of metrics
        self,
        name: str,
        clock: Clock,
        store: SeriesStore,
        events: EventLog,
        source: NodeSource,
        replica_source: ReplicaSource,
        proxy: Proxy,
        *,
        traffic: TrafficContext,
        silent_failures: SilentFailures,
        clock_offset_s: Callable[[], float],
        own_rules: Callable[[], Mapping[str, OwnRule]] = dict,
        faults: Callable[[], dict[str, dict[str, float]]] = dict,
        largest_volumes: Callable[[bool], Awaitable[tuple[str, VolumeSize | None]]] | None = None,
    ) -> None:
        self._name = name
        self._clock = clock
        self._store = store
        self._events = events
        self._source = source
        self._replica_source = replica_source
        self._proxy = proxy
        self._clock_offset_s = clock_offset_s
        self.recorder = Recorder()
        self._watch = ThresholdMonitor(is_dismissed=traffic.is_dismissed)
        self._custom_rules = own_rules
        self._own = CustomRules(name)
        self._context = traffic
        self._rates = RequestRates()
        self._traffic = TrafficMetrics()
        self._streaks = {
            ERROR_STREAK: FailureStreaks(lambda one: one.answers[5], traffic.is_running, self._has_changed),
            STALL_STREAK: FailureStreaks(lambda one: one.stalled, traffic.is_running, self._has_changed),
        }
        self._faults = faults
        self._silent_failures = silent_failures
        self._largest_volumes = largest_volumes
        self._space_users: dict[str, tuple[str, float, VolumeSize | None]] = {}
        """For each metric of free space that is low: its largest volumes, when to measure again, and the first."""
        self._figures = TrafficFigures()
        self._ticks = 0
        self._slow: Mapping[str, float] = {}
        self._usage = ReplicaUsage()
        self._has_room = True

    async def run(self) -> None:
        """Collect metrics until cancelled."""
        cases = await trio.to_thread.run_sync(self._store.load_open)
        self._own.adopt(self._custom_rules(), self._watch)
        self._watch.restore(cases, self._clock.now())
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._poll_replicas)
            nursery.start_soon(self._poll_disks)
            await self._sample_loop(nursery)

    def update_peer(self, node: NodeId, report: TrafficReport) -> None:
        """Take the traffic that another node reports."""
        self._traffic.update_peer(node, report, round(self._clock.now()))

    def recent_requests(self, service: ServiceId) -> RecentRequests:
        """Return the requests for `service` that this node's proxy has served lately."""
        recent = self._traffic.recent_requests(service, round(self._clock.now()))
        return replace(recent, rejections=self._silent_failures.rejections(service))

    async def _sample_loop(self, nursery: trio.Nursery) -> None:
        while True:
            await trio.sleep(1.0 - self._clock.wall() / 1000 % 1.0)
            over, has_changed = self.tick()
            if has_changed:
                nursery.start_soon(self._store_breaches)
            if over is not None:
                nursery.start_soon(self._store_minute, over)

    def tick(self) -> tuple[Minute | None, bool]:
        """Sample this second. Return the minute that it completes, and whether a threshold event was recorded."""
        traffic = self._proxy.services()
        if self._ticks % STEP_S == 0:
            self._measure_traffic(traffic)
            self._silent_failures.step(traffic)
        self._ticks += 1
        values, watched = self._values(traffic)
        over = self.recorder.record(self._clock.wall() // 1000, values)
        return over, self._check_thresholds(watched, self._clock.now())

    def _measure_traffic(self, traffic: Mapping[ServiceId, ServiceTraffic]) -> None:
        now_s = round(self._clock.now())
        alerted = [service for one in self._watch.awaiting_requests if (service := read_subject(one).service)]
        self._figures = self._traffic.step(traffic, now_s, alerted, self._context.is_running, self._handovers)
        if (report := self._traffic.report(now_s)) is not None:
            self._context.publish(report)

    def _handovers(self, figure: str, service: ServiceId) -> Sequence[Handover]:
        """Return the handovers on the monotonic clock. An open alert gets none, or any deploy could resolve it."""
        if self._watch.is_open(figure, service_subject(service)):
            return ()
        wall_ms = self._clock.wall()
        ahead_ms = round(1000 * self._clock.now()) - wall_ms
        return [handover.shifted(ahead_ms) for handover in self._context.handovers(service, wall_ms)]

    def _has_changed(self, service: ServiceId, within_s: int) -> bool:
        wall_ms = self._clock.wall()
        return any(
            handover.began_ms >= wall_ms - 1000 * within_s for handover in self._context.handovers(service, wall_ms)
        )

    def _values(
        self, traffic: Mapping[ServiceId, ServiceTraffic]
    ) -> tuple[dict[str, float], dict[str, dict[str, float]]]:
        own = {**self._source.quick(), **self._slow, "clock_offset_s": self._clock_offset_s()}
        values = {f"{figure} {NODE}": value for figure, value in own.items()}
        watched = {figure: {NODE: value} for figure, value in own.items()}
        values |= self._usage.series
        watched |= self._usage.watched
        answers = watched.setdefault("answers_per_s", {})
        for service, rate in self._rates.step(traffic, self._clock.now()).items():
            subject = service_subject(service)
            values[f"answers_per_s {subject}"] = answers[subject] = rate
        for figure, shown in self._figures.shown.items():
            values |= {f"{figure} {service_subject(service)}": value for service, value in shown.items()}
            watched[figure] = _by_subject(self._figures.verdicts[figure])
        values |= {f"in_use {service_subject(service)}": 1.0 for service in self._proxy.take_active_services()}
        queues = watched["queue_share"] = {}
        for service, share in self._proxy.queues().items():
            queues[service_subject(service)] = share
        for figure, streaks in self._streaks.items():
            watched[figure] = _by_subject(dict.fromkeys(self._figures.responding, 0) | streaks.step(traffic))
        return values, watched | self._faults() | self._silent_failures.metrics

    def _check_thresholds(self, watched: Mapping[str, Mapping[str, float]], now: Instant) -> bool:
        changes = self._own.adopt(self._custom_rules(), self._watch)
        custom = self._own.values({**watched, **{key: _by_subject(one) for key, one in self._figures.custom.items()}})
        changes += self._watch.step({**watched, **custom}, now, self._clock.wall())
        for change in changes:
            subject = read_subject(change.subject)
            is_worse = isinstance(change, Exceeded)
            severity = change.severity if isinstance(change, Exceeded) else Severity.INFO
            is_own = change.figure.startswith(CUSTOM_RULE_PREFIX)
            message = self._own.message(change, subject) if is_own else threshold_message(change, subject, self._name)
            users, _, largest = self._space_users.get(change.figure, ("", 0.0, None))
            if is_worse and users:
                message += f"; {users}"
            self._events.append(
                EventKind.FIGURE_EXCEEDED if is_worse else EventKind.FIGURE_SETTLED,
                message,
                at_ms=self._clock.wall(),
                severity=severity,
                service=subject.service,
                allocation=subject.allocation,
                figure=change.figure,
                largest_volume=largest,
                subject=subject.peer or subject.status,
            )
            (_log.warning if is_worse else _log.info)(message)
        return bool(changes)

    async def _store_breaches(self) -> None:
        try:
            await trio.to_thread.run_sync(self._store.save_open, self._watch.open, abandon_on_cancel=True)
        except OrcaError as error:
            _log.info("failed to store active threshold breaches", reason=error.message)

    async def _store_minute(self, minute: Minute) -> None:
        try:
            has_room = await trio.to_thread.run_sync(self._store.write, minute, abandon_on_cancel=True)
        except OrcaError as error:
            _log.info("failed to store metrics", reason=error.message)
            return
        if has_room is not self._has_room:
            self._has_room = has_room
            _log.warning("storing metrics again" if has_room else "not storing metrics: the store is nearly full")

    async def _poll_replicas(self) -> None:
        while True:
            began = trio.current_time()
            replicas = self._replica_source.own()
            self._usage.keep_only({replica.id for replica in replicas})
            for first in range(0, len(replicas), POLLS_PER_S):
                for one in await self._replica_source.measure(replicas[first : first + POLLS_PER_S]):
                    self._usage.update(one)
                if first + POLLS_PER_S < len(replicas):
                    await trio.sleep(1)
            await trio.sleep(max(1.0, POLL_S - (trio.current_time() - began)))

    async def _poll_disks(self) -> None:
        while True:
            try:
                slow = await trio.to_thread.run_sync(self._source.slow, abandon_on_cancel=True)
            except (OrcaError, OSError) as error:
                self._slow = {}
                _log.info("failed to read disk metrics", reason=str(error))
            else:
                # This comes first, because an alert keeps the text that it was raised with.
                await self._find_space_users(slow)
                self._slow = slow
            await trio.sleep(DISKS_S)

    async def _find_space_users(self, metrics: Mapping[str, float]) -> None:
        for figure in ("disk_free_share", "pool_free_share"):
            if self._largest_volumes is None or metrics.get(figure, 1.0) > SPACE_LOW:
                self._space_users.pop(figure, None)
                continue
            if figure in self._space_users and trio.current_time() < self._space_users[figure][1]:
                continue

            # A hung disk or engine must not keep the alert from being raised.
            text, largest = "", None
            with trio.move_on_after(VOLUMES_TIMEOUT_S), suppress(OrcaError, OSError):
                text, largest = await self._largest_volumes(figure == "pool_free_share")
            self._space_users[figure] = (text, trio.current_time() + VOLUMES_S, largest)


def _by_subject(values: Mapping[ServiceId, float]) -> dict[str, float]:
    return {service_subject(service): value for service, value in values.items()}
