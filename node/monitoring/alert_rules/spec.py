"""The declaration of an alert rule."""

import enum
from typing import Final

import msgspec

from orca.model.alerts.remedies import RemedyAction
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.events import EventKind, Severity

MINUTE: Final = 60
DAY: Final = 86_400
GONE: Final = frozenset({EventKind.SERVICE_REMOVED, EventKind.SERVICE_STOPPED})
HOST_FAULTS: Final = frozenset({CauseKind.NODE_DOWN, CauseKind.ENGINE_DOWN, CauseKind.DISK_FULL})
"""The faults that take a copy of replicated data out of service."""
REPLICA_GONE: Final = frozenset(
    {EventKind.ALLOCATION_STOPPED, EventKind.ALLOCATION_FAILED, EventKind.ALLOCATION_COMPLETED}
)


class ThresholdRule(msgspec.Struct, frozen=True, kw_only=True):
    """Thresholds for one metric: it fires after `hold_s` at or above `warn`, and is an error at or above `error`.

    It recovers after `calm_s` below `clear`. `is_low` inverts the comparisons. `severity` applies at `warn`;
    `error_hold_s` overrides `hold_s` for `error`.
    """

    figure: str
    warn: float
    clear: float
    error: float | None = None
    hold_s: float = 60.0
    calm_s: float = 60.0
    is_low: bool = False
    severity: Severity = Severity.WARNING
    error_hold_s: float | None = None
    ends_with_error: bool = False
    """It recovers when the value is no longer an error, and may then fire again as a warning."""
    becomes_warning: bool = False
    """An error becomes a warning after `calm_s` short of `error`, so that the service is no longer called degraded."""
    is_sparse: bool = False
    """A subject without a sample has the value 0."""
    outlasts_silence: bool = False
    """It is a metric of requests. Without samples it does not recover, but an error becomes a warning."""
    text: str = ""
    """The event's message, with the value as `{percent}`, `{number}` or `{duration}`, or a Unix time as `{since}`."""


class SubjectKind(enum.Enum):
    """The grouping of a rule: by service, by reporting node, by gossip member, or cluster-wide.

    `OWN` groups by custom rule, and by service or node.
    """

    SERVICE = "service"
    NODE = "node"
    MEMBER = "member"
    CLUSTER = "cluster"
    OWN = "own"


class RuleSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The conditions under which a rule fires and resolves.

    It fires after `count` events of `raised_by` for one replica (or member) within `window_s`, unless they are cleared
    within `hold_s`. `clears_replica` events reset the count of that replica, `clears` events that of the whole subject.
    With `calm_s` it resolves after that long without an event. With `figures` it matches only events of those metrics,
    which carry their own severity; `severity` is the minimum. A metric name that ends in a colon is a prefix. Only
    events with a severity in `raised_at` raise it.
    """

    rule: AlertRule
    severity: Severity = Severity.WARNING
    subject: SubjectKind
    raised_by: frozenset[EventKind] = frozenset()
    clears: frozenset[EventKind] = frozenset()
    clears_replica: frozenset[EventKind] = frozenset()
    count: int = 1
    window_s: int = 10 * MINUTE
    hold_s: int = 0
    calm_s: int | None = None
    is_out_of_memory: bool | None = None
    raised_at: frozenset[Severity] = frozenset(Severity)
    figures: frozenset[str] = frozenset()
    thresholds: tuple[ThresholdRule, ...] = ()
    """Instead of the conditions above: it fires while one of these is crossed."""
    spans_runs: bool = False
    """The runs of a scheduled service share one alert, which a later successful run resolves."""
    hidden_by: tuple[AlertRule, ...] = ()
    """Rules that hide it while they fire for the same subject, because they share its cause."""
    host_fault: CauseKind | None = None
    """The fault of a host that it reports, which may explain other alerts."""
    follows: frozenset[CauseKind] = frozenset()
    """The faults of a host that explain it if it fires soon after."""
    unit: str = "replica"
    """What it counts separately."""
    fires: str = ""
    """Replaces the generated description of its conditions."""
    headline: str
    symptom: str = ""
    """Completes "web …" if the rule means that a service is failing. Such alerts are diagnosed."""
    began: str = ""
    """The same in the past tense, for timelines."""
    causes: tuple[tuple[str, str, str], ...]
    """The usual causes, each with its evidence and the next command. `{name}` is the subject."""
    remedies: frozenset[RemedyAction] = frozenset()


def with_threshold_events(spec: RuleSpec) -> RuleSpec:
    """Derive the conditions of a rule with thresholds from the events that these cause."""
    if not spec.thresholds:
        return spec
    is_of_service = spec.subject is SubjectKind.SERVICE
    return msgspec.structs.replace(
        spec,
        raised_by=frozenset({EventKind.FIGURE_EXCEEDED}),
        clears=GONE if is_of_service else frozenset(),
        clears_replica=frozenset({EventKind.FIGURE_SETTLED, *(REPLICA_GONE if is_of_service else ())}),
        window_s=7 * DAY,
        figures=frozenset(one.figure for one in spec.thresholds),
    )
