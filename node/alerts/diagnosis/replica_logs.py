"""Read the parts of a replica's log that can explain its failure, and pick their best lines."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from node.alerts.diagnosis.log_analysis import ERROR_WEIGHT, LINES_MAX, Line, informative_lines, is_same_message
from node.alerts.diagnosis.log_window import SURGE_MS, settled_at_ms, window_start_ms
from node.alerts.diagnosis.observations import Observation
from node.api.caller import Caller
from node.api.query_param_types import LogsQuery
from node.workloads.cluster_logs_exec import ClusterReplicas
from orca.errors import NotFoundError, OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import AllocationId
from orca.model.monitoring.views import LogRecord

BEFORE_MS: Final = 180_000
"""Events and output older than this before the alert are not read."""
INTERNAL_VIEWER: Final = Caller(actor="alerts", origin="local", role=ApiRole.VIEWER)


@dataclass
class Log:
    """The lines of one replica. `problem` says why more may exist, until the read has ended."""

    problem: str
    lines: list[LogRecord] = field(default_factory=list)


async def read_log(
    replicas: ClusterReplicas, seen: Observation, replica: AllocationId, until_ms: int, log: Log
) -> None:
    """Add the output of `replica` up to `until_ms` to `log`, which keeps what was read after a cancellation."""
    since_ms = None if seen.failures else max(0, seen.since_ms - BEFORE_MS)
    query = LogsQuery(service=seen.view.id, allocation=replica, tail=LINES_MAX, since_ms=since_ms, redacted=True)

    async def read(**changes: object) -> str:
        """Add the lines, and return why some are missing."""
        problem = ""
        try:
            async with replicas.logs(INTERNAL_VIEWER, msgspec.structs.replace(query, **changes)) as records:
                async for one in records:
                    if one.stream == "orca":
                        problem = one.text.partition(": ")[2] or one.text
                    elif one.at_ms <= until_ms:
                        log.lines.append(one)
        except NotFoundError:
            return ""  # the replica is gone, and the archive has its lines
        except OrcaError as error:
            return error.message
        return problem

    problem = await read()
    if problem and not log.lines:
        log.problem = problem
        problem = await read()  # an engine may refuse a read while it restarts the container

    lines, start_ms = log.lines, window_start_ms(seen, replica)
    if seen.failures and not lines:
        await read(previous=True)  # its notices are about any node, so they say nothing about this replica
    elif not seen.failures and len(lines) >= LINES_MAX and lines[0].at_ms >= start_ms:
        # The newest lines of a busy replica say neither what was normal, nor whether it failed from its start.
        await read(until_ms=max(0, start_ms - 1))
        settled_ms = settled_at_ms(seen.view.rollout)
        if start_ms <= settled_ms < lines[0].at_ms:
            await read(since_ms=start_ms, until_ms=settled_ms)
        lines.sort(key=lambda record: record.at_ms)
    log.problem = problem


def best_lines(seen: Observation, logs: Mapping[AllocationId, Sequence[LogRecord]]) -> tuple[tuple[Line, ...], int]:
    """Return the informative lines of the replica whose best line scores highest, and the time of that error."""
    found: list[tuple[tuple[Line, ...], int]] = []
    for replica, records in logs.items():
        start_ms = window_start_ms(seen, replica)
        recent = [one for one in records if one.at_ms >= start_ms]
        # A dependency fails some time before its user's alert.
        normal_ms = min(start_ms, seen.onset_ms if seen.rule is not None else seen.since_ms - SURGE_MS)
        # An earlier run of a crashing replica logged the same error, which makes it no less decisive.
        earlier = None if seen.failures else [one.text for one in records if one.at_ms < normal_ms]
        lines = informative_lines((one.text for one in recent), earlier)
        lines = tuple(one for one in lines if seen.rule is not None or not one.is_background)
        if lines and lines[0].weight >= ERROR_WEIGHT and not lines[0].is_background:
            # An error that goes on may have begun during the start-up.
            since = recent if seen.failures else records
            times = (one.at_ms for one in since if is_same_message(one.text, recent[lines[0].index].text))
            lines = (msgspec.structs.replace(lines[0], first_ms=min(times)), *lines[1:])
        if lines:
            found.append((lines, recent[lines[0].index].at_ms if lines[0].weight >= ERROR_WEIGHT else 0))
    return max(found, key=lambda one: one[0][0].score, default=((), 0))
