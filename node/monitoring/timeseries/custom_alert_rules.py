"""Apply the cluster's custom alert rules to one node's metrics. No I/O."""

from collections.abc import Mapping

from node.monitoring.alert_rules.spec import ThresholdRule
from node.monitoring.timeseries.series_names import Subject, read_subject
from node.monitoring.timeseries.thresholds import UNCONFIRMED, Exceeded, Recovered, ThresholdMonitor
from node.monitoring.timeseries.traffic_windows import MEASURES
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX, OwnRule, format_metric
from orca.model.ids import split_service_id

MetricValues = Mapping[str, Mapping[str, float]]


class CustomRules:
    """The active custom rules on the node named `node`."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._rules: dict[str, OwnRule] = {}
        self._fits: dict[str, dict[str, bool]] = {}

    def adopt(self, rules: Mapping[str, OwnRule], watch: ThresholdMonitor) -> list[Exceeded | Recovered]:
        """Replace the active rules. The breaches of a removed or changed rule are returned as recovered."""
        if rules == self._rules:
            return []
        gone = [name for name, one in self._rules.items() if rules.get(name) != one]
        new = [one for name, one in rules.items() if self._rules.get(name) != one]
        self._rules = dict(rules)
        for name in gone:
            self._fits.pop(name, None)
        return watch.replace([CUSTOM_RULE_PREFIX + name for name in gone], [threshold_rule(one) for one in new])

    def values(self, figures: MetricValues) -> dict[str, dict[str, float]]:
        """Return the values that each rule matches, under the rule's own metric name."""
        found = {}
        for name, rule in self._rules.items():
            known = figures.get(rule.metric)
            if not known:
                continue
            fits = self._fits.setdefault(name, {})
            if len(fits) > 4 * len(known) + 100:
                fits.clear()  # drop entries of removed replicas
            chosen = {}
            for subject, value in known.items():
                is_meant = fits.get(subject)
                if is_meant is None:
                    is_meant = fits[subject] = self._matches(rule, read_subject(subject))
                if is_meant:
                    chosen[subject] = value
            found[CUSTOM_RULE_PREFIX + name] = chosen
        return found

    def message(self, change: Exceeded | Recovered, subject: Subject) -> str:
        """Return the event message, such as `web.1: cpu_milli is 950m, threshold 900m (rule web-busy): scale it`."""
        name, what = change.figure.removeprefix(CUSTOM_RULE_PREFIX), subject.name or self._node
        rule = self._rules.get(name)
        if rule is not None and change.value is None and isinstance(change, Exceeded):
            return f"{what}: the breach of {rule.metric} is {UNCONFIRMED} (rule {name})"
        if rule is None or change.value is None:
            return f"{what}: no longer monitored (rule {name})"
        value, limit = format_metric(rule.metric, change.value), format_metric(rule.metric, rule.limit)
        if isinstance(change, Recovered):
            return f"{what}: {rule.metric} recovered to {value} (rule {name})"
        side = "at or below" if rule.is_low else "at or above"
        return f"{what}: {rule.metric} is {value}, {side} {limit} (rule {name})" + f": {rule.message}" * bool(
            rule.message
        )

    def _matches(self, rule: OwnRule, subject: Subject) -> bool:
        project = None if subject.service is None else split_service_id(subject.service)[0]
        return (
            rule.node in {"", self._node}
            and rule.service in {None, subject.service}
            and rule.project in {None, project}
        )


def threshold_rule(rule: OwnRule) -> ThresholdRule:
    """Convert a custom rule to a threshold rule."""
    return ThresholdRule(
        figure=CUSTOM_RULE_PREFIX + rule.name,
        warn=rule.limit,
        clear=rule.clear,
        hold_s=rule.hold_s,
        calm_s=rule.calm_s,
        is_low=rule.is_low,
        severity=rule.severity,
        outlasts_silence=any(one.rule.figure == rule.metric for one in MEASURES),
    )
