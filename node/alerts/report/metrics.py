"""Compare metrics during an incident with those before it. No I/O."""

from collections.abc import Callable, Sequence
from typing import Final

from orca.model.ids import display_name
from orca.model.monitoring.timeseries import SeriesView
from orca.model.units import format_bytes

DETECTION_S: Final = 60
"""An alert fires up to this long after the metrics changed."""


def _percent(share: float) -> str:
    return f"{share * 100:.3g}%"


_Wording = tuple[str, Callable[[float], str]]
TRAFFIC: Final[dict[str, _Wording]] = {
    "error_share": ("highest share of 5xx responses of {} on one node", _percent),
    "latency_p95_s": ("highest p95 latency of {} on one node", lambda seconds: f"{seconds * 1000:.0f} ms"),
    "answers_per_s": ("most responses per second of {} on one node", "{:.1f}".format),
}
REPLICAS: Final[dict[str, _Wording]] = {
    "memory_bytes": ("highest memory use of a replica of {}", lambda amount: format_bytes(int(amount))),
    "cpu_milli": ("highest CPU use of a replica of {}", lambda milli: f"{milli / 1000:.2f} cores"),
}
NODES: Final[dict[str, _Wording]] = {
    "node_cpu_share": ("highest CPU use of node {}", _percent),
    "node_memory_share": ("highest memory use of node {}", _percent),
}


def describe_metrics(series: Sequence[SeriesView], since_ms: int, step_s: int) -> list[str]:
    """Return a line for each metric and subject that has samples during the incident."""
    start_s = since_ms // 1000 - DETECTION_S
    lines = []
    for metric, (title, format_value) in (TRAFFIC | REPLICAS | NODES).items():
        peaks: dict[str, tuple[list[float], list[float]]] = {}
        for one in (one for one in series if one.figure == metric):
            before, during = peaks.setdefault(display_name(one.service) if one.service else one.node_name, ([], []))
            for point in one.points:
                (during if point.at_s + step_s > start_s else before).append(point.peak)
        for subject, (before, during) in peaks.items():
            earlier = f", {format_value(max(before))} before" if before else ""
            if during:
                lines.append(f"{title.format(subject)}: {format_value(max(during))} around the incident{earlier}")
    return lines
