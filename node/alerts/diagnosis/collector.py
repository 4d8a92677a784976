"""Gather the observations of services and their dependencies, and cache those that need other nodes."""

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec
import trio

from consensus.state.queries.services.releases import suggested_rollback
from node.alerts.diagnosis.busy_hosts import BusyHosts, ReadSeries
from node.alerts.diagnosis.cluster_reader import ClusterReader
from node.alerts.diagnosis.evidence import RECENT_MS
from node.alerts.diagnosis.host_causes import stranding_fault
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.host_incidents import Stranded
from node.alerts.diagnosis.log_analysis import SUSPECT_WEIGHT, Line, is_same_message
from node.alerts.diagnosis.log_window import SLOW_MS, onset_ms
from node.alerts.diagnosis.observations import (
    STARVED_RULES,
    TRAFFIC_RULES,
    Observation,
    failing_revision,
    open_failures,
)
from node.alerts.diagnosis.replica_logs import BEFORE_MS, INTERNAL_VIEWER, Log, best_lines, read_log
from node.alerts.diagnosis.replication_causes import may_wait_for_replication
from node.alerts.scheduled_runs import is_about_run
from node.alerts.service_interfaces import ServiceReads
from node.api.query_param_types import StatsQuery
from node.core.secrets.redaction import quotable
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import NotFoundError, OrcaError
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.events import NodeEvent
from orca.model.failover.views import FailoverView
from orca.model.ids import AllocationId, ProjectName, ServiceId
from orca.model.monitoring.views import StatsView
from orca.model.references.mentions import dependencies_of, hosts_in
from orca.model.services.views import RolloutState, ServiceView
from orca.model.spec.service import ServiceSpec

READ_S: Final = 3.0
"""Timeout for all reads of one `observe`; partial results are used."""
CACHE_S: Final = 10.0
RETRY_S: Final = 1.0
"""The wait before a log that could not be read is tried again. It grows with each failure, up to `CACHE_S`."""
KEEP_S: Final = 600.0
READS_MAX: Final = 24
"""Services read per `observe`, those without recent data first, so that an outage of hundreds causes no burst."""
DEPTH_MAX: Final = 4
REPLICAS_MAX: Final = 3
AFTER_MS: Final = 30_000
AFTER_RUN_MS: Final = 2_000
"""Allows for the clock of a dependency's node."""
ReadFiles = Callable[[ServiceSpec], Awaitable[Sequence[str]]]
"""Returns the text of a service's configuration files."""


class _Remote(msgspec.Struct, frozen=True, kw_only=True):
    """What was read from a service's nodes at time `at`. It is outdated once `key` changes."""

    key: object
    at: float
    lines: tuple[Line, ...] = ()
    stats: tuple[StatsView, ...] = ()
    file_hosts: tuple[str, ...] = ()
    logged_ms: int = 0
    log_problem: str = ""
    failed_reads: int = 0

    @property
    def expires_at(self) -> float:
        wait_s = RETRY_S * self.failed_reads**2 if self.failed_reads else CACHE_S
        return self.at + min(wait_s, CACHE_S)


@dataclass
class _Round:
    """The input and progress of one `observe`."""

    wanted: frozenset[ServiceId]
    alerts: Mapping[ServiceId, AlertView]
    events: Mapping[ServiceId, Sequence[NodeEvent]]
    now_ms: int
    deadline: float
    observed: dict[ServiceId, Observation]
    projects: Collection[ProjectName]
    with_liveness: Callable[[ServiceView], ServiceView]
    reads_left: int = READS_MAX


class Collector:
    """Reads with full viewer rights; callers must have checked access to the project."""

    def __init__(
        self,
        services: ServiceReads,
        cluster: ClusterReader,
        replicas: ClusterReplicas,
        read_files: ReadFiles,
        read_series: ReadSeries,
    ) -> None:
        self._services = services
        self.cluster = cluster
        self._replicas = replicas
        self._read_files = read_files
        self._busy_hosts = BusyHosts(partial(read_series, INTERNAL_VIEWER), CACHE_S)
        self._cache: dict[ServiceId, _Remote] = {}

    async def observe(
        self,
        wanted: Sequence[ServiceId],
        alerts: Mapping[ServiceId, AlertView],
        events: Mapping[ServiceId, Sequence[NodeEvent]],
        now_ms: int,
        projects: Collection[ProjectName],
    ) -> dict[ServiceId, Observation]:
        """Observe those of `wanted` that exist, and their dependencies in `projects`, or in any project."""
        now = trio.current_time()
        self._cache = {service: one for service, one in self._cache.items() if now - one.at < KEEP_S}
        round_ = _Round(frozenset(wanted), alerts, events, now_ms, now + READ_S, {}, projects, self.cluster.liveness())
        level = sorted(wanted, key=lambda one: self._cache[one].at if one in self._cache else now - KEEP_S)
        firing = (one for one in alerts.values() if one.resolved_at_ms is None)
        async with trio.open_nursery() as nursery:
            hosts = self._busy_hosts if any(one.rule in STARVED_RULES for one in firing) else None
            if hosts is not None:
                nursery.start_soon(hosts.refresh, round_.deadline)
            await self._observe_levels(level, round_)
        return {
            service: seen if hosts is None else msgspec.structs.replace(seen, busy_hosts=hosts.of(seen.view))
            for service, seen in round_.observed.items()
        }

    async def _observe_levels(self, level: Sequence[ServiceId], round_: _Round) -> None:
        for _ in range(DEPTH_MAX):
            async with trio.open_nursery() as nursery:
                for service in level:
                    await nursery.start(self._observe, service, round_)
            used = (one for seen in round_.observed.values() for one in seen.dependencies)
            level = [one for one in dict.fromkeys(used) if one not in round_.observed]

    def changed_services(self, specs: Sequence[ServiceSpec], since_ms: int) -> Iterator[Observation]:
        """Yield those of a project's `specs` that changed around `since_ms`. Reads nothing from other nodes."""
        for spec in self.cluster.changed_since(specs, since_ms - RECENT_MS)[:READS_MAX]:
            yield Observation(
                view=self._services.service(spec.id).service,
                spec=spec,
                since_ms=since_ms,
                revisions=self._services.history(spec.id).revisions,
                dependencies=dependencies_of(spec, specs, (), ()),
                secrets=tuple(self.cluster.secret_changes(spec)),
                rollback=suggested_rollback(self.cluster.state(), spec.id),
            )

    async def stranded(self, faults: Sequence[HostFault]) -> Stranded:
        """Return the services that the faults with an alert keep from running. Reads nothing from other nodes."""
        current = [one for one in faults if one.alert and one.stops_replicas and one.until_ms is None]
        found: dict[ServiceId, tuple[HostFault, list[ServiceId]]] = {}
        with_liveness = self.cluster.liveness()
        for service in self.cluster.services_on({one.host.node for one in current}):
            await trio.lowlevel.checkpoint()
            try:
                reply = self._services.service(service)
            except NotFoundError:
                continue
            spec = reply.spec
            seen = Observation(view=with_liveness(reply.service), spec=spec, nodes=self.cluster.nodes_of(spec))
            if (fault := stranding_fault(seen, current)) is not None:
                others = self._services.project_specs(spec.project) if len(found) < READS_MAX else ()
                found[service] = fault, [one.id for one in others if dependencies_of(one, (spec,), (), ())]
        return found

    async def _observe(self, service: ServiceId, round_: _Round, *, task_status: trio.TaskStatus[None]) -> None:
        try:
            seen = self._local(service, round_)
        except NotFoundError:
            task_status.started()
            return
        period = (seen.since_ms if seen.rule else 0, seen.until_ms)
        key = (seen.rule, period, seen.revision, seen.view.ready > 0, bool(seen.failures))
        remote = self._cache.get(service)
        remote = remote if remote is not None and remote.key == key else None
        is_due = (remote is None or trio.current_time() >= remote.expires_at) and round_.reads_left > 0
        round_.reads_left -= is_due
        task_status.started()
        if is_due:
            remote = self._cache[service] = await self._read(seen, key, remote, round_)
        remote = remote or _Remote(key=key, at=0.0, log_problem="too many services are failing at once")
        errors = [one.text for one in remote.lines[:2] if one.weight >= SUSPECT_WEIGHT]
        foreign = self.cluster.neighbours(seen.spec) if remote.at else ()
        visible = (one for one in foreign if not round_.projects or one.project in round_.projects)
        reachable = (*self._services.project_specs(seen.view.project), *visible)
        used = dependencies_of(seen.spec, reachable, remote.file_hosts, errors)
        job = seen.view.rollout.waits_for
        failover = await self._failover(seen, round_.alerts.get(service))
        round_.observed[service] = msgspec.structs.replace(
            seen,
            lines=remote.lines,
            logged_ms=remote.logged_ms,
            log_problem=remote.log_problem,
            stats=remote.stats,
            dependencies=used if job in {None, *used} else (job, *used),
            failover=failover,
        )

    async def _failover(self, seen: Observation, alert: AlertView | None) -> FailoverView | None:
        """Return the view of the service's project if that can explain `alert`. It says nothing about the past."""
        if alert is None or alert.resolved_at_ms is not None or not may_wait_for_replication(seen):
            return None
        reply = await self._services.services(only=(seen.view.id,))
        return next(iter(reply.failover), None)

    def _local(self, service: ServiceId, round_: _Round) -> Observation:
        """Return what this node's state and the events show. Raises NotFoundError."""
        reply, alert = self._services.service(service), round_.alerts.get(service)
        since_ms, began_ms, until_ms = _failure_times(reply.service, round_)
        view = round_.with_liveness(reply.service)
        # Old replicas may serve while new ones fail, and a deploy can end before its alert fires.
        is_rolling = view.rollout.state is not RolloutState.COMPLETED or view.rollout.is_way_back
        is_rolling &= service in round_.wanted
        is_well = alert is None and view.ready >= view.replicas and not is_rolling
        rule = None if alert is None else alert.rule
        # A failing health check is reported once, which may be a whole deadline before the rollout fails.
        from_ms = since_ms - BEFORE_MS - (reply.spec.deploy.deadline_s * 1000 if rule not in TRAFFIC_RULES else 0)
        unready = {one.id for one in view.allocations if not one.is_ready}
        events = [
            one
            for one in (() if is_well else round_.events.get(service, ()))
            if (one.at_ms >= from_ms or one.allocation in unready) and one.at_ms <= _until_ms(alert, round_.now_ms)
        ]
        failures = open_failures(events, AlertRule.ROLLOUT_FAILED if rule is None and is_rolling else rule)
        return Observation(
            view=view,
            spec=self._services.spec_at(service, failing_revision(failures)) or reply.spec,
            rule=rule,
            since_ms=since_ms,
            failures=failures,
            revisions=self._services.history(service).revisions,
            nodes=self.cluster.nodes_of(reply.spec),
            reporters=frozenset(() if alert is None else alert.nodes),
            secrets=tuple(self.cluster.secret_changes(reply.spec)),
            onset_ms=began_ms,
            until_ms=until_ms,
            rollback=suggested_rollback(self.cluster.state(), service),
            now_ms=round_.now_ms if alert is None or alert.resolved_at_ms is None else alert.last_ms,
        )

    async def _read(self, seen: Observation, key: object, before: _Remote | None, round_: _Round) -> _Remote:
        """Read logs, stats and files. Whatever cannot be read in time keeps its earlier value."""
        logs: dict[AllocationId, Log] = {}
        stats: list[StatsView] = []
        files: list[str] = []
        replicas = _replicas_to_read(seen)
        until_ms = seen.until_ms or _until_ms(round_.alerts.get(seen.view.id), round_.now_ms + AFTER_MS)

        async def read_files() -> None:
            files.extend(await self._read_files(seen.spec))

        with trio.move_on_at(round_.deadline):
            async with trio.open_nursery() as nursery:
                for replica in replicas:
                    logs[replica] = Log(problem=f"there was no response within {READ_S:g}s")
                    nursery.start_soon(read_log, self._replicas, seen, replica, until_ms, logs[replica])
                    nursery.start_soon(self._read_stats, seen, replica, stats)
                nursery.start_soon(read_files)
        # In a thread: each line is searched for several hundred phrases.
        lines, logged_ms = await trio.to_thread.run_sync(best_lines, seen, {it: logs[it].lines for it in logs})
        before = before or _Remote(key=key, at=0.0)
        problem = "" if seen.rule is not None and before.lines else _log_problem(seen, logs.values())
        return _Remote(
            key=key,
            at=trio.current_time(),
            lines=before.lines if seen.rule is not None and _adds_nothing(lines, before.lines) else lines,
            logged_ms=max(logged_ms, before.logged_ms),
            log_problem=problem,
            failed_reads=before.failed_reads + 1 if problem else 0,
            stats=tuple(stats) or before.stats,
            file_hosts=await trio.to_thread.run_sync(hosts_in, files) if files else before.file_hosts,
        )

    async def _read_stats(self, seen: Observation, replica: AllocationId, stats: list[StatsView]) -> None:
        # Measuring takes up to a second, and matters only against these limits.
        has_limit = bool(seen.spec.resources.cpu_milli or seen.spec.resources.pids_max)
        try:
            stats += await self._replicas.stats(
                INTERNAL_VIEWER, StatsQuery(allocation=replica, details=True, usage=has_limit)
            )
        except OrcaError:
            return


def _failure_times(view: ServiceView, round_: _Round) -> tuple[int, int, int | None]:
    """Return the `since_ms`, `onset_ms` and `until_ms` of a service's observation."""
    alert = round_.alerts.get(view.id)
    if alert is not None and is_about_run(alert):
        # The alert began with the first failed run, which may be days before this one.
        return alert.last_ms, view.rollout.started_at_ms, alert.last_ms + AFTER_RUN_MS
    if alert is not None:
        return alert.since_ms, onset_ms(alert, round_.events.get(view.id, ())), None

    users = [seen for seen in round_.observed.values() if view.id in seen.dependencies]
    if not users:
        return round_.now_ms, round_.now_ms - SLOW_MS, None
    # A user that still fails needs the newest lines, so it takes precedence over a run.
    latest = max(users, key=lambda seen: (seen.until_ms is None, seen.since_ms, seen.onset_ms))
    return latest.since_ms, latest.onset_ms, latest.until_ms


def _until_ms(alert: AlertView | None, otherwise: int) -> int:
    """Return the end of the time that concerns `alert`."""
    return otherwise + AFTER_MS if alert is None or alert.resolved_at_ms is None else alert.last_ms + AFTER_MS


def _replicas_to_read(seen: Observation) -> list[AllocationId]:
    """Return the replicas that failed last, or else those of the newest revision."""
    failed = [one.allocation for one in reversed(seen.failures) if one.allocation is not None]
    reachable = (one for one in seen.view.allocations if one.silent_ms is None and not one.is_unknown)
    running = [one.id for one in sorted(reachable, key=lambda one: -one.revision)]
    return list(dict.fromkeys(failed or running))[:REPLICAS_MAX]


def _log_problem(seen: Observation, logs: Collection[Log]) -> str:
    """Return why the log of a replica could not be read, or an empty string."""
    if not logs and any(one.silent_ms is not None or one.is_unknown for one in seen.view.allocations):
        return "its node is unreachable"
    return next((quotable(one.problem) for one in logs if one.problem and not one.lines), "")


def _adds_nothing(lines: Sequence[Line], before: Sequence[Line]) -> bool:
    """Return whether newer output has no error, or another instance of the same, which would only redo the summary."""
    if not before or before[0].weight < SUSPECT_WEIGHT:
        return False
    if not lines or lines[0].weight < SUSPECT_WEIGHT:
        return True
    return (lines[0].weight, lines[0].matches[:1]) == (before[0].weight, before[0].matches[:1]) and any(
        is_same_message(one.text, before[0].text) for one in lines
    )
