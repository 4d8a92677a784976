"""Read the revisions, log context and metrics for an incident report."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from node.alerts.report.builder import BEFORE_MS, Readings, build_report
from node.alerts.report.markdown import markdown_of
from node.alerts.report.metrics import NODES, REPLICAS, TRAFFIC, describe_metrics
from node.alerts.service_interfaces import ServiceReads
from node.api.caller import Caller
from node.api.query_param_types import LogsQuery, SeriesOf, SeriesQuery
from node.core.redaction import Redact, quotable, without_secrets
from node.monitoring.timeseries.queries import SeriesQueries
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import NotFoundError, OrcaError
from orca.model.alert import AlertCausesReply, AlertView
from orca.model.core_api_view import LogRecord, RevisionView
from orca.model.ids import ServiceId, display_name, split_service_id
from orca.model.incident_report import IncidentReport

READ_S: Final = 4.0
"""For each source. They are read concurrently, and one that is late becomes a gap in the report."""
SERVICES_MAX: Final = 3
LOG_TAIL: Final = 200
POINTS: Final = 120
RETENTION_S: Final = 7 * 86_400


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
        alert, now_ms = diagnosed.alert, diagnosed.observation.at_ms
        involved = dict.fromkeys((*filter(None, [alert.root_service]), *alert.services))
        services = [one for one in involved if caller.can_access_service(one)][:SERVICES_MAX]
        gaps = [f"node {one.name} did not respond" for one in diagnosed.silent]
        logs: dict[ServiceId, list[LogRecord]] = {one: [] for one in services}
        metrics: dict[SeriesQuery, list[str]] = {one: [] for one in _series_queries(alert, services, now_ms)}

        async def attempt(what: str, read: Callable[[], Awaitable[None]]) -> None:
            try:
                with trio.fail_after(READ_S):
                    await read()
            except trio.TooSlowError:
                gaps.append(f"cannot read {what} within {READ_S:g}s")
            except OrcaError as error:
                gaps.append(f"cannot read {what}: {quotable(error.message)}")

        async with trio.open_nursery() as nursery:
            for service, records in logs.items():
                read = partial(self._read_log, caller, alert, service, records, gaps)
                nursery.start_soon(attempt, f"the log of {display_name(service)}", read)
            for query, lines in metrics.items():
                nursery.start_soon(attempt, "the metrics", partial(self._read_metrics, caller, alert, query, lines))
        redact, knows_all_secrets = self._redactor(alert)
        readings = Readings(
            at_ms=now_ms,
            redact=redact,
            knows_all_secrets=knows_all_secrets,
            revisions={one: self._revisions(one) for one in services},
            logs=logs,
            metrics=tuple(line for lines in metrics.values() for line in lines),
            gaps=tuple(sorted(set(gaps))),
        )
        report = build_report(alert, readings)
        return replace(report, markdown=markdown_of(report))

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

    async def _read_log(
        self, caller: Caller, alert: AlertView, service: ServiceId, records: list[LogRecord], gaps: list[str]
    ) -> None:
        """Read the current replicas' logs, and the archive if those lack the incident's most relevant line."""

        async def read(query: LogsQuery) -> None:
            async with self.replicas.logs(caller, query) as stream:
                async for one in stream:
                    if one.stream == "orca":
                        gaps.append(f"log of {display_name(service)}: {quotable(one.text)}")
                    else:
                        records.append(one)

        query = LogsQuery(service=service, since_ms=max(0, alert.since_ms - BEFORE_MS), redacted=True)
        if alert.resolved_at_ms is not None:
            await read(replace(query, until_ms=max(alert.last_ms, alert.since_ms) + 1000, limit=LOG_TAIL))
            return
        await read(replace(query, tail=LOG_TAIL))
        best = alert.output[0] if alert.output and service == alert.service else None
        if not records or (best and not await trio.to_thread.run_sync(_has_line, records, best)):
            await read(replace(query, tail=LOG_TAIL, previous=True))

    async def _read_metrics(self, caller: Caller, alert: AlertView, query: SeriesQuery, lines: list[str]) -> None:
        reply = await self.series.read(caller, query)
        own = [one for one in reply.series if one.service or one.node == alert.node]
        lines += describe_metrics(own, alert.since_ms, reply.step_s)


def _has_line(records: Sequence[LogRecord], line: str) -> bool:
    return any(quotable(one.text) == line for one in reversed(records))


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
