"""Immutable snapshot of the cluster for `orca top`. No I/O."""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from orca.model.alerts.views import AlertView
from orca.model.events import NodeEvent
from orca.model.ids import ClusterId, NodeId, ServiceId
from orca.model.monitoring.timeseries import SeriesReply, SeriesView
from orca.model.monitoring.views import LogRecord
from orca.model.nodes.members import MemberView
from orca.model.services.views import NodeView, ServiceView
from orca.model.wording import ServiceCounts

POINTS: Final = 20
STEP_S: Final = 5
"""Sparklines cover the last 100 seconds."""
EVENTS_KEPT: Final = 500
LINES_KEPT: Final = 1_000
_SUMMED: Final = frozenset({"cpu_milli", "memory_bytes", "answers_per_s"})
"""Metrics that are summed over a service's replicas or proxies. All others use the maximum."""

Trend = tuple[float | None, ...]
"""One value per step, newest last; None marks a gap."""
Trends = dict[tuple[str, str], Trend]
"""Trends by service or node ID and metric name."""


class TopSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """Latest known state of the cluster.

    `at_ms` is the time of the node's last response by its own clock, and `heard_s` by our monotonic clock. `lines` are
    the logs of `logs_of`, after `lines_before` discarded lines. `refusals` maps pane names to API errors. `problem`
    explains why no node is reachable. `moved` announces a switch to another node.
    """

    address: str = ""
    cluster: ClusterId | None = None
    node: str = ""
    at_ms: int = 0
    heard_s: float = 0.0
    leader: NodeId | None = None
    services: tuple[ServiceView, ...] | None = None
    counts: ServiceCounts | None = None
    nodes: tuple[NodeView, ...] = ()
    members: tuple[MemberView, ...] = ()
    alerts: tuple[AlertView, ...] = ()
    events: tuple[NodeEvent, ...] = ()
    trends: Trends = {}
    logs_of: ServiceId | None = None
    lines: tuple[LogRecord, ...] = ()
    lines_before: int = 0
    refusals: dict[str, str] = {}
    problem: str = ""
    moved: str = ""


def trends_of(reply: SeriesReply) -> Trends:
    """Return one trend per subject and metric, merging the series of all replicas or proxies."""
    last = reply.observation.at_ms // 1000
    last -= last % reply.step_s
    times = [last - reply.step_s * back for back in reversed(range(POINTS))]
    parts: dict[tuple[str, str], list[SeriesView]] = {}
    for one in reply.series:
        parts.setdefault((str(one.service or one.node), one.figure), []).append(one)
    return {key: _joined(found, key[1], times) for key, found in parts.items()}


def _joined(series: Sequence[SeriesView], figure: str, times: Iterable[int]) -> Trend:
    known: dict[int, list[float]] = {}
    for one in series:
        for point in one.points:
            known.setdefault(point.at_s, []).append(point.mean)
    join = sum if figure in _SUMMED else max
    return tuple(join(known[at]) if at in known else None for at in times)


def newest(trend: Trend) -> float | None:
    """Return the latest value from the last three steps."""
    return next((value for value in reversed(trend[-3:]) if value is not None), None)
