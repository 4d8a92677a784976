"""Read what one service logged during an incident, and what it logged while it still worked."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import trio
from msgspec.structs import replace

from node.alerts.report.notable_lines import BEFORE_MS
from node.api.caller import Caller
from node.api.query_param_types import LogsQuery
from node.core.secrets.redaction import quotable
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import OrcaError
from orca.model.ids import ServiceId, display_name
from orca.model.monitoring.views import LogRecord

LOG_TAIL: Final = 200
ATTEMPTS_MAX: Final = 2
"""A read often fails only because the replica restarts at that moment, or because its host is briefly busy."""
RETRY_AFTER_S: Final = 0.5
ROUTINE_READ_S: Final = 2.0


@dataclass(frozen=True, kw_only=True)
class LogPeriod:
    """The part of a log that concerns an incident. `until_ms` is None while the incident lasts."""

    since_ms: int
    until_ms: int | None
    routine_until_ms: int


@dataclass
class ServiceLog:
    """`records` are those of the period, and `routine` are from before the failure. `gaps` say what is missing."""

    records: list[LogRecord] = field(default_factory=list)
    routine: list[LogRecord] = field(default_factory=list)
    gaps: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class LogReader:
    """Reads with the rights of `caller`. Each attempt may take `timeout_s`."""

    replicas: ClusterReplicas
    caller: Caller
    timeout_s: float

    async def read(self, service: ServiceId, period: LogPeriod, decisive_line: str = "") -> ServiceLog:
        """Return the service's log. Replaced replicas are read too if the current ones lack `decisive_line`."""
        log = await self._attempt(service, period, decisive_line)
        for _ in range(ATTEMPTS_MAX - 1):
            if not log.gaps:
                break
            await trio.sleep(RETRY_AFTER_S)
            retried = await self._attempt(service, period, decisive_line)
            if not retried.gaps or len(retried.records) > len(log.records):
                log = retried

        log.routine = [record for record in log.records if record.at_ms < period.routine_until_ms]
        if period.routine_until_ms > 0 and len(log.routine) < len(log.records):
            log.routine += await self._archived_routine(service, period)
        return log

    async def _attempt(self, service: ServiceId, period: LogPeriod, decisive_line: str) -> ServiceLog:
        log = ServiceLog()
        query = LogsQuery(service=service, since_ms=period.since_ms, redacted=True)
        with trio.move_on_after(self.timeout_s):
            if period.until_ms is not None:
                await self._add(log, replace(query, until_ms=period.until_ms, limit=LOG_TAIL))
                return log

            await self._add(log, replace(query, tail=LOG_TAIL))
            if not await trio.to_thread.run_sync(_has_line, log.records, decisive_line):
                await self._add(log, replace(query, tail=LOG_TAIL, previous=True))
            return log
        log.gaps.append(f"cannot read the log of {display_name(service)} within {self.timeout_s:g}s")
        return log

    async def _archived_routine(self, service: ServiceId, period: LogPeriod) -> list[LogRecord]:
        """Return the last lines before the failure. They only filter out noise, so missing ones are no gap."""
        until_ms = period.routine_until_ms - 1
        since_ms = max(0, until_ms - BEFORE_MS)
        query = LogsQuery(service=service, since_ms=since_ms, until_ms=until_ms, limit=LOG_TAIL, redacted=True)
        log = ServiceLog()
        with trio.move_on_after(ROUTINE_READ_S):
            await self._add(log, query)
        return log.records

    async def _add(self, log: ServiceLog, query: LogsQuery) -> None:
        assert query.service is not None, "a report reads one service at a time"
        name = display_name(query.service)
        try:
            async with self.replicas.logs(self.caller, query) as stream:
                async for record in stream:
                    if record.stream == "orca":
                        log.gaps.append(f"log of {name}: {quotable(record.text)}")
                    else:
                        log.records.append(record)
        except OrcaError as error:
            log.gaps.append(f"cannot read the log of {name}: {quotable(error.message)}")


def _has_line(records: Sequence[LogRecord], line: str) -> bool:
    """Return whether `records` have `line` or, if that is empty, any line."""
    return any(not line or quotable(record.text) == line for record in reversed(records))
