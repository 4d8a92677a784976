"""Describe each rule, using the values that the rule itself evaluates. No I/O."""

from collections.abc import Iterable

from node.monitoring.alert_rules import RULES
from node.monitoring.alert_rules.spec import RuleSpec, SubjectKind, ThresholdRule
from orca.model.alerts.views import AlertRule, RuleView
from orca.model.events import EventKind, Severity
from orca.model.units import format_duration


def rule_views() -> tuple[RuleView, ...]:
    """Return all rules in evaluation order."""
    return tuple(
        RuleView(
            rule=one.rule, severity=one.severity, fires=_fires(one), ends=_resolves(one), hidden_by=_hidden_by(one)
        )
        for one in RULES
    )


def _hidden_by(spec: RuleSpec) -> tuple[AlertRule, ...]:
    failed = () if spec.subject is SubjectKind.MEMBER else (AlertRule.NODE_FAILED,)
    return tuple(dict.fromkeys((*spec.hidden_by, *failed)))


def _fires(spec: RuleSpec) -> str:
    if spec.fires:
        return spec.fires
    if spec.figures:
        return "; ".join(_metric_fires(one) for one in spec.thresholds)
    raised = _listed(spec.raised_by)
    if Severity.WARNING not in spec.raised_at:
        raised += " error"
    elif Severity.INFO not in spec.raised_at:
        raised += " warning"
    whose = {
        SubjectKind.SERVICE: f"one {spec.unit}",
        SubjectKind.NODE: "one node",
        SubjectKind.MEMBER: "one member",
        SubjectKind.CLUSTER: f"one {spec.unit}",
    }
    often = "on the " + {1: "first", 2: "second", 3: "third"}.get(spec.count, f"{spec.count}th")
    text = f"{often} {raised} of {whose[spec.subject]}"
    if spec.count > 1:
        text += f" within {format_duration(spec.window_s)}"
    if spec.is_out_of_memory is False:
        text += ", excluding out-of-memory kills"
    if spec.hold_s:
        text += f", unless cleared within {format_duration(spec.hold_s)}"
    return text


def _resolves(spec: RuleSpec) -> str:
    if spec.rule is AlertRule.OWN:
        return "when the metric recovers as the rule specifies; with `orca alerts resolve`"
    ways = [_metric_resolves(one) for one in spec.thresholds]
    if spec.clears:
        ways.append(f"on {_listed(spec.clears)}")
    if spec.clears_replica and not spec.figures:
        ways.append(f"when every {spec.unit} has had {_listed(spec.clears_replica)}")
    if spec.spans_runs:
        ways.append("when a later scheduled run succeeds")
    if spec.calm_s is not None:
        ways.append(f"after {format_duration(spec.calm_s)} without a recurrence")
    ways.append("with `orca alerts resolve`")
    return "; ".join(ways)


def _metric_fires(rule: ThresholdRule) -> str:
    side = "at most" if rule.is_low else "at least"
    text = f"when {rule.figure} is {side} {rule.warn:g}"
    if rule.hold_s:
        text += f" for {format_duration(rule.hold_s)}"
    return text if rule.error is None else f"{text} (error at {rule.error:g})"


def _metric_resolves(rule: ThresholdRule) -> str:
    side = "above" if rule.is_low else "below"
    text = f"when {rule.figure} is {side} {rule.clear:g}"
    return f"{text} for {format_duration(rule.calm_s)}" if rule.calm_s else text


def _listed(kinds: Iterable[EventKind]) -> str:
    return " or ".join(sorted(one.value for one in kinds))
