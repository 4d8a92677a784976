"""Output and resource usage of replicas on any node: `/v1/logs` and `/v1/stats`."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import LogsQuery, StatsQuery
from node.api.routing import RUNTIME_ERRORS, Call, NoBody, route
from node.api.streaming_responses import NDJSON, error_line, lines_response
from node.core.state.freshness import StateReader
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import OrcaError
from orca.http import StreamResponse
from orca.model.ids import ServiceId
from orca.model.monitoring.views import LogRecord, StatsReply

BATCH_BYTES: Final = 32 * 1024


@dataclass(frozen=True)
class LogsStatsEndpoints:
    """Endpoints that stream replica logs and report resource usage.

    A replica's node redacts its lines. `mask` also removes credentials from those that an earlier release redacted.
    """

    replicas: ClusterReplicas
    reader: StateReader
    mask: Callable[[ServiceId, str], str] | None = None

    @route(
        "GET",
        "/v1/logs",
        Permission(VIEWER, Scope.LIST),
        summary="Stream log lines as JSON objects; a failure is reported in a final `error` line",
        tag="allocations",
        reply=LogRecord,
        reply_media=NDJSON,
        errors=RUNTIME_ERRORS,
    )
    async def stream_logs(self, call: Call[LogsQuery, NoBody]) -> StreamResponse:
        return lines_response(self._logs(call))

    @route(
        "GET",
        "/v1/stats",
        Permission(VIEWER, Scope.LIST),
        summary="Show the current resource usage of replicas",
        tag="allocations",
        errors=RUNTIME_ERRORS,
    )
    async def show_stats(self, call: Call[StatsQuery, NoBody]) -> StatsReply:
        return StatsReply(
            observation=self.reader.observation(), stats=await self.replicas.stats(call.caller, call.query)
        )

    @contextlib.asynccontextmanager
    async def _logs(self, call: Call[LogsQuery, NoBody]) -> AsyncGenerator[AsyncIterator[bytes]]:
        caller, query = call.caller, call.query
        if caller.session is not None or not caller.has_role(DEPLOYER):
            query = msgspec.structs.replace(query, redacted=True)
        mask = self.mask if query.redacted else None
        async with (
            self.replicas.logs(caller, query) as records,
            aclosing(_log_lines(records, 0 if query.follow else BATCH_BYTES, mask)) as lines,
        ):
            yield lines


async def _log_lines(
    records: AsyncIterator[LogRecord], batch_bytes: int, mask: Callable[[ServiceId, str], str] | None
) -> AsyncGenerator[bytes]:
    """Encode records as JSON lines, in chunks of about `batch_bytes` (0: one chunk per record)."""
    encoder = msgspec.json.Encoder()
    batch = bytearray()
    failure: OrcaError | None = None
    try:
        async for record in records:
            batch += encoder.encode(
                record if mask is None else msgspec.structs.replace(record, text=mask(record.service, record.text))
            )
            batch += b"\n"
            if len(batch) >= batch_bytes or not record.allocation:  # a notice may be a heartbeat
                yield bytes(batch)
                batch.clear()
    except OrcaError as error:
        failure = error
    if batch:
        yield bytes(batch)
    if failure is not None:
        yield error_line(failure)
