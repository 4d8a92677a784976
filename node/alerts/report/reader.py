"""Read the revisions, log context and metrics for an incident report."""

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio
from msgspec.structs import replace

from node.alerts.report.builder import Readings, build_report
from node.alerts.report.log_reader import LogPeriod, LogReader, ServiceLog
from node.alerts.report.markdown import markdown_of
from node.alerts.report.metrics import NODES, REPLICAS, TRAFFIC, describe_metrics
from node.alerts.report.notable_lines import BEFORE_MS, notable_lines, routine_until_ms
from node.alerts.rule_engine import service_of
from node.alerts.scheduled_runs import is_about_run
from node.alerts.service_interfaces import ServiceReads
from node.api.caller import Caller
from node.api.query_param_types import SeriesOf, SeriesQuery
from node.core.secrets.redaction import READ_CHARACTERS_MAX, Redact, quotable, without_secrets
from node.monitoring.timeseries.queries import SeriesQueries
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import NotFoundError, OrcaError
from orca.model.alerts.incident_evidence import ChangeSupport
from orca.model.alerts.incident_report import IncidentReport
from orca.model.alerts.views import AlertCausesReply, AlertRule, AlertView
from orca.model.deploys.requests import RevisionView
from orca.model.ids import ServiceId, split_service_id
from orca.model.monitoring.views import LogRecord
from orca.model.references.mentions import dependencies_of

READ_S: Final = 4.0
"""For each source. They are read concurrently, and one that is late becomes a gap in the report."""
SERVICES_MAX: Final = 3
DEPENDENCIES_MAX: Final = 3
LAST_LINES_MS: Final = 1000
"""A replica's last lines may be stamped this long after the event of its failure."""
POINTS: Final = 120
RETENTION_S: Final = 7 * 86_400
_RULES_OF_ENDED_RUNS: Final = frozenset(
    {AlertRule.COPY_FAILED, AlertRule.OUT_OF_MEMORY, AlertRule.ROLLOUT_FAILED, AlertRule.RUN_TIMED_OUT}
)


@dataclass(frozen=True)
class ReportReader:
    """`secrets` returns the values that a service can read, and raises OrcaError if this node cannot decrypt them.

    `mask` removes the credentials in the specs of a service's project from a text.
    """

    services: ServiceReads
    replicas: ClusterReplicas
    series: SeriesQueries
    secrets: Callable[[ServiceId], Sequence[str]]
    mask: Callable[[ServiceId, str], str]

    async def read(self, caller: Caller, diagnosed: AlertCausesReply) -> IncidentReport:
        """Return the report of an alert that was diagnosed for `caller`."""
        alert = diagnosed.alert
        now_ms = diagnosed.observation.at_ms
        involved = dict.fromkeys((*filter(None, [alert.root_service]), *alert.services))
        services = [service for service in involved if caller.can_access_service(service)][:SERVICES_MAX]
        dependencies = [
            service for service in self._dependencies(alert, services) if caller.can_access_service(service)
        ]
        changes = [change for change in alert.changes if caller.can_access_service(change.service)]
        changed = [change.service for change in changes]
        suspects = dict.fromkeys(change.service for change in changes if change.support is not ChangeSupport.UNRELATED)
        dependencies += list(suspects)[:SERVICES_MAX]

        gaps = [f"node {node.name} did not respond" for node in diagnosed.silent]
        # The log of a scheduled service is that of its runs, and would repeat the failed one's.
        schedule = service_of(alert.id) if is_about_run(alert) else None
        logs = {service: ServiceLog() for service in (*services, *dependencies) if service != schedule}
        metrics: dict[SeriesQuery, list[str]] = {query: [] for query in _series_queries(alert, services, now_ms)}
        log_reader = LogReader(self.replicas, caller, READ_S)

        async def read_log(service: ServiceId) -> None:
            decisive_line = alert.output[0] if alert.output and service == alert.service else ""
            logs[service] = await log_reader.read(service, self._period(alert, service), decisive_line)
            gaps.extend(logs[service].gaps)

        async def read_metrics(query: SeriesQuery) -> None:
            try:
                with trio.fail_after(READ_S):
                    metrics[query] = await self._read_metrics(caller, alert, query)
            except trio.TooSlowError:
                gaps.append(f"cannot read the metrics within {READ_S:g}s")
            except OrcaError as error:
                gaps.append(f"cannot read the metrics: {quotable(error.message)}")

        async with trio.open_nursery() as nursery:
            for service in logs:
                nursery.start_soon(read_log, service)
            for query in metrics:
                nursery.start_soon(read_metrics, query)

        redact, knows_all_secrets = self._redactor(alert)
        readings = Readings(
            at_ms=now_ms,
            redact=redact,
            knows_all_secrets=knows_all_secrets,
            revisions={
                service: self._revisions(service) for service in dict.fromkeys((*changed, *services, *dependencies))
            },
            logs={service: log.records for service, log in logs.items()},
            lines={service: await _lines_of(alert, service, log, redact) for service, log in logs.items()},
            metrics=tuple(line for lines in metrics.values() for line in lines),
            gaps=tuple(sorted(set(gaps))),
        )
        report = build_report(alert, readings)
        return replace(report, markdown=markdown_of(report))

    def _dependencies(self, alert: AlertView, services: Sequence[ServiceId]) -> list[ServiceId]:
        """Return what `services` use within their projects, nearest first. A healthy one may still log the cause."""
        found = list(services)
        waiting = deque(services)
        while waiting and len(found) < len(services) + DEPENDENCIES_MAX:
            service = waiting.popleft()
            try:
                spec = self.services.service(service).spec
            except NotFoundError:
                continue
            errors = alert.output[:2] if service == alert.service else ()
            for used in dependencies_of(spec, self.services.project_specs(spec.project), (), errors):
                if used not in found:
                    found.append(used)
                    waiting.append(used)
        return found[len(services) :][:DEPENDENCIES_MAX]

    def _period(self, alert: AlertView, service: ServiceId) -> LogPeriod:
        end_ms = max(alert.last_ms, alert.since_ms) + LAST_LINES_MS
        run_began_ms = self._run_began_ms(alert)
        if run_began_ms is not None:
            # The failed runs of a schedule share one alert, which may have begun days before this run.
            return LogPeriod(since_ms=run_began_ms, until_ms=end_ms, routine_until_ms=0)

        routine_ms = 0
        with suppress(NotFoundError):
            view = self.services.service(service).service
            routine_ms = routine_until_ms(alert.since_ms, view, self._revisions(service))
        return LogPeriod(
            since_ms=max(0, alert.since_ms - BEFORE_MS),
            until_ms=None if alert.resolved_at_ms is None else end_ms,
            routine_until_ms=routine_ms,
        )

    def _run_began_ms(self, alert: AlertView) -> int | None:
        """Return when the failed run was created, or None if the alert is not about one."""
        if alert.service is None or alert.rule not in _RULES_OF_ENDED_RUNS:
            return None
        try:
            spec = self.services.service(alert.service).spec
        except NotFoundError:
            return None
        if not spec.is_job:
            return None
        created_ms = [revision.created_at_ms for revision in self._revisions(alert.service)]
        return max((at_ms for at_ms in created_ms if at_ms <= alert.last_ms), default=None)

    def _redactor(self, alert: AlertView) -> tuple[Redact, bool]:
        """Return a function that removes the secrets of the alert's projects, and whether it knows them all."""
        one_per_project = {split_service_id(one)[0]: one for one in alert.services}.values()
        secrets: list[str] = []
        knows_all = True
        for service in one_per_project:
            try:
                secrets += self.secrets(service)
            except OrcaError:
                knows_all = False

        def redact(text: str) -> str:
            text = without_secrets(text, secrets)
            for service in one_per_project:
                text = self.mask(service, text)
            return text

        return redact, knows_all

    def _revisions(self, service: ServiceId) -> Sequence[RevisionView]:
        with suppress(NotFoundError):
            return self.services.history(service).revisions
        return ()

    async def _read_metrics(self, caller: Caller, alert: AlertView, query: SeriesQuery) -> list[str]:
        reply = await self.series.read(caller, query)
        own = [series for series in reply.series if series.service or series.node == alert.node]
        if alert.impact is not None and alert.impact.failed_share is not None:
            # One node's peak would contradict the impact, which is the present share over all nodes.
            own = [series for series in own if series.figure != "error_share"]
        return describe_metrics(own, alert.since_ms, reply.step_s)


async def _lines_of(alert: AlertView, service: ServiceId, log: ServiceLog, redact: Redact) -> list[str]:
    """Return the service's notable lines. Those that the diagnosis kept may have left the log's tail by now."""
    kept = alert.output if service == alert.service else ()
    logged = _redacted_texts(log.records, redact)
    routine = _redacted_texts(log.routine, redact)
    # In a thread, because each line is searched for several hundred phrases.
    return await trio.to_thread.run_sync(notable_lines, [*reversed(kept), *logged], routine)


def _redacted_texts(records: Sequence[LogRecord], redact: Redact) -> list[str]:
    """Return the lines without secrets, which must go before a line is shortened. One call for all is much faster."""
    texts = [record.text[: 2 * READ_CHARACTERS_MAX] for record in records]
    return redact("\n".join(texts)).split("\n")


def _series_queries(alert: AlertView, services: Sequence[ServiceId], now_ms: int) -> list[SeriesQuery]:
    since_s = min(RETENTION_S, (now_ms - alert.since_ms + BEFORE_MS) // 1000)
    until_s = max(0, (now_ms - (alert.resolved_at_ms or now_ms)) // 1000)
    if since_s <= until_s:
        return []
    query = SeriesQuery(since_s=since_s, until_s=until_s, points=POINTS)
    kinds = ((SeriesOf.SERVICES, TRAFFIC), (SeriesOf.REPLICAS, REPLICAS))
    found = [replace(query, of=of, figure=tuple(metrics), service=one) for one in services for of, metrics in kinds]
    # Only callers without a project limit can read an alert that has no service.
    is_of_node = alert.service is None and alert.node is not None
    return [replace(query, of=SeriesOf.NODES, figure=tuple(NODES)), *found] if is_of_node else found
