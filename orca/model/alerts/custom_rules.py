"""Custom alert rules: a threshold and a duration for one of the metrics that nodes record."""

import enum
import math
import re
from collections.abc import Mapping
from typing import Final

import msgspec

from orca.model.events import Severity
from orca.model.ids import ProjectName, RequestId, ServiceId
from orca.model.observation import Observation
from orca.model.units import format_bytes, format_cpu, format_duration

RULE_NAME: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?")
RULES_MAX: Final = 100
MESSAGE_CHARACTERS_MAX: Final = 200
SPAN_S_MAX: Final = 86_400.0
CUSTOM_RULE_PREFIX: Final = "rule:"
"""Prefix, before the rule name, of the `figure` field in events raised by a custom rule."""


class Unit(enum.Enum):
    """Unit in which a metric is parsed and displayed."""

    SHARE = "share"
    SECONDS = "seconds"
    BYTES = "bytes"
    CORES = "cores"
    NUMBER = "number"


class MetricScope(enum.Enum):
    """The kind of subject that a metric describes."""

    COPY = "copy"
    SERVICE = "service"
    NODE = "node"


class Metric(msgspec.Struct, frozen=True):
    """A metric that custom rules can use."""

    of: MetricScope
    unit: Unit


METRICS: Final[Mapping[str, Metric]] = {
    "cpu_milli": Metric(MetricScope.COPY, Unit.CORES),
    "memory_bytes": Metric(MetricScope.COPY, Unit.BYTES),
    "memory_share": Metric(MetricScope.COPY, Unit.SHARE),
    "answers_per_s": Metric(MetricScope.SERVICE, Unit.NUMBER),
    "error_share": Metric(MetricScope.SERVICE, Unit.SHARE),
    "latency_p95_s": Metric(MetricScope.SERVICE, Unit.SECONDS),
    "queue_share": Metric(MetricScope.SERVICE, Unit.SHARE),
    "node_cpu_share": Metric(MetricScope.NODE, Unit.SHARE),
    "node_memory_bytes": Metric(MetricScope.NODE, Unit.BYTES),
    "node_memory_share": Metric(MetricScope.NODE, Unit.SHARE),
    "disk_free_share": Metric(MetricScope.NODE, Unit.SHARE),
    "inode_free_share": Metric(MetricScope.NODE, Unit.SHARE),
    "pool_free_share": Metric(MetricScope.NODE, Unit.SHARE),
    "store_share": Metric(MetricScope.NODE, Unit.SHARE),
    "gpu_busy_share": Metric(MetricScope.NODE, Unit.SHARE),
    "gpu_memory_share": Metric(MetricScope.NODE, Unit.SHARE),
    "gpu_heat_share": Metric(MetricScope.NODE, Unit.SHARE),
    "gpu_celsius": Metric(MetricScope.NODE, Unit.NUMBER),
    "gpu_watts": Metric(MetricScope.NODE, Unit.NUMBER),
    "clock_offset_s": Metric(MetricScope.NODE, Unit.SECONDS),
    "certificate_left_share": Metric(MetricScope.NODE, Unit.SHARE),
}
"""Metrics by name, as in `orca stats --since` and `GET /v1/series`."""


class OwnRule(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Fires when `metric` has reached `limit` for `hold_s`, and resolves when it is past `clear` for `calm_s`.

    With `is_low`, low values fire the rule. `service`, `project` and `node` limit its scope.
    """

    name: str
    metric: str
    limit: float
    clear: float
    is_low: bool = False
    hold_s: float = 60.0
    calm_s: float = 60.0
    severity: Severity = Severity.WARNING
    message: str = ""
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: str = ""


class OwnRulesRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces all custom rules."""

    rules: tuple[OwnRule, ...]
    request_id: RequestId | None = None


class OwnRulesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The custom rules, sorted by name."""

    observation: Observation
    rules: tuple[OwnRule, ...]


def fault_of(rule: OwnRule) -> tuple[str, str]:
    """Validate the fields of `rule`. Return the problem and the allowed values, or two empty strings.

    The replicated state applies this check too, so which rules it rejects may change only with the schema
    (`consensus.state.schema`).
    """
    wrong_side = rule.clear > rule.limit if not rule.is_low else rule.clear < rule.limit
    side = "above" if rule.is_low else "below"
    checks = (
        (not RULE_NAME.fullmatch(rule.name), "the name is invalid", "lowercase letters, digits and inner '-'"),
        (
            not (math.isfinite(rule.limit) and math.isfinite(rule.clear)),
            "the threshold is not a finite number",
            "a number",
        ),
        (wrong_side, "`clear` is on the wrong side of the threshold", f"`clear` {side} the threshold, or no `clear`"),
        (not 0 <= rule.hold_s <= SPAN_S_MAX, "the time before firing is out of range", "0 s to 1d"),
        (not 0 <= rule.calm_s <= SPAN_S_MAX, "the time before resolving is out of range", "0 s to 1d"),
        (rule.severity is Severity.INFO, "severity info cannot raise an alert", "warning, error"),
        (len(rule.message) > MESSAGE_CHARACTERS_MAX, "the message is too long", f"{MESSAGE_CHARACTERS_MAX} characters"),
        (not rule.message.isprintable(), "the message contains control characters", "plain text on one line"),
    )
    return next(((message, allowed) for is_wrong, message, allowed in checks if is_wrong), ("", ""))


def metric_fault(rule: OwnRule) -> tuple[str, str]:
    """Like `fault_of`, but check the metric against those that this release knows."""
    metric = METRICS.get(rule.metric)
    if metric is None:
        return f"unknown metric {rule.metric[:60]!r}", ", ".join(METRICS)
    if metric.of is MetricScope.NODE and (rule.service is not None or rule.project is not None):
        return (
            f"{rule.metric} is a node metric and cannot be limited to a service or project",
            'node = "…", or no scope',
        )
    return "", ""


def format_metric(metric: str, value: float) -> str:
    """Format `value` in the unit of `metric`."""
    known = METRICS.get(metric)
    match None if known is None else known.unit:
        case Unit.SHARE:
            return f"{value * 100:.3g} %"
        case Unit.SECONDS:
            return format_duration(round(value, 3))
        case Unit.BYTES:
            return format_bytes(round(value))
        case Unit.CORES:
            return f"{format_cpu(round(value))} cores"
        case _:
            return f"{value:.6g}"
