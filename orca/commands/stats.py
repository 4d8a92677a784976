"""`orca stats`: current and historical resource usage."""

import enum
from collections.abc import Sequence
from typing import Final

from orca.client.reads import NodeReads, Query
from orca.commands.name_resolution import OneReplica, resolve_target
from orca.errors import InvalidRequestError
from orca.model.monitoring.timeseries import SeriesReply
from orca.model.monitoring.views import StatsReply

POINTS: Final = 20
"""Number of points that fit in a sparkline."""
SINCE_S_MAX: Final = 7 * 86_400


class SeriesKind(enum.Enum):
    """Subject of a time series, as in `GET /v1/series`."""

    COPIES = "copies"
    SERVICES = "services"
    NODES = "nodes"


_METRICS: Final = {
    SeriesKind.COPIES: ("cpu_milli", "memory_bytes"),
    SeriesKind.SERVICES: ("answers_per_s", "error_share", "latency_p95_s"),
    SeriesKind.NODES: (
        *("node_cpu_share", "node_memory_share", "disk_free_share"),
        *("gpu_busy_share", "gpu_memory_share", "gpu_celsius"),
    ),
}


async def replica_stats(client: NodeReads, names: Sequence[str] = ()) -> StatsReply:
    """Return the current usage of the named services or replicas, or of all.

    Raises NotFoundError or AmbiguousNameError.
    """
    reply = await client.stats()
    if not names:
        return reply
    services = (await client.services()).services
    targets = [resolve_target(name, services) for name in names]
    replicas = {target.copy.id for target in targets if isinstance(target, OneReplica)}
    whole = {target.service.id for target in targets if not isinstance(target, OneReplica)}
    chosen = tuple(stats for stats in reply.stats if stats.service in whole or stats.allocation in replicas)
    return StatsReply(observation=reply.observation, stats=chosen)


async def series_since(client: NodeReads, names: Sequence[str], since_s: float, kind: SeriesKind) -> SeriesReply:
    """Return the last `since_s` of metrics for the named services or replicas (default: all), or for nodes.

    Raises NotFoundError, AmbiguousNameError, or InvalidRequestError for a period outside the retention.
    """
    if not 1 <= since_s <= SINCE_S_MAX:
        raise InvalidRequestError(f"a period of {since_s:g} s is out of range: must be between 1s and 7d")
    query: Query = (
        ("since_s", round(since_s)),
        ("points", POINTS),
        ("of", kind.value),
        *(("figure", one) for one in _METRICS[kind]),
    )
    reply = await client.series(query)
    if not names:
        return reply
    services = (await client.services()).services
    targets = [resolve_target(name, services) for name in names]
    replicas = {target.copy.id for target in targets if isinstance(target, OneReplica)}
    whole = {target.service.id for target in targets if not isinstance(target, OneReplica)}
    chosen = tuple(one for one in reply.series if one.service in whole or one.allocation in replicas)
    return SeriesReply(observation=reply.observation, step_s=reply.step_s, series=chosen, silent=reply.silent)
