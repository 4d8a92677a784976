"""Threshold evaluation: hold time, hysteresis, severity and metrics that disappear."""

import pytest

from node.monitoring.alert_rules import THRESHOLD_RULES
from node.monitoring.alert_rules.spec import ThresholdRule
from node.monitoring.timeseries.request_rates import FailureStreaks
from node.monitoring.timeseries.series_names import (
    Subject,
    read_subject,
    replica_subject,
    service_subject,
    split_series,
)
from node.monitoring.timeseries.thresholds import GONE_S, Exceeded, Recovered, ThresholdMonitor, threshold_message
from node.proxy.request_metrics import RequestMetrics
from orca.model.events import Severity
from orca.model.ids import AllocationId, ServiceId
from orca.model.units import Instant

HIGH = ThresholdRule(figure="x", warn=0.9, error=0.97, clear=0.8, hold_s=60, calm_s=30)
LOW = ThresholdRule(figure="x", warn=0.1, error=0.03, clear=0.13, hold_s=0, calm_s=0, is_low=True)
WARNING, ERROR = Severity.WARNING, Severity.ERROR


def told(rule: ThresholdRule, *steps: tuple[float, float | None]) -> list[tuple[float, object]]:
    """When and what, of values at seconds; None is not measured."""
    watch = ThresholdMonitor((rule,))
    found: list[tuple[float, object]] = []
    for at_s, value in steps:
        values = {} if value is None else {"x": {"node": value}}
        for change in watch.step(values, Instant(at_s)):
            found.append((at_s, change.severity if isinstance(change, Exceeded) else change.value))
    return found


def test_sustained_breach_is_reported_once_and_a_spike_is_not() -> None:
    assert told(HIGH, (0, 0.95), (59, 0.95), (60, 0.95), (61, 0.95), (500, 0.91)) == [(60, WARNING)]
    assert told(HIGH, (0, 0.95), (30, 0.89), (60, 0.95), (119, 0.95), (120, 0.95)) == [(120, WARNING)]


def test_breach_resolves_only_after_staying_below_the_lower_threshold() -> None:
    raised = ((0, 0.95), (60, 0.95))
    assert told(HIGH, *raised, (70, 0.85), (200, 0.85)) == [(60, WARNING)], "between the two nothing changes"
    assert told(HIGH, *raised, (70, 0.7), (99, 0.7), (100, 0.7)) == [(60, WARNING), (100, 0.7)]
    assert told(HIGH, *raised, (70, 0.7), (90, 0.95), (100, 0.7)) == [(60, WARNING)]


def test_escalation_is_reported_but_improvement_is_not() -> None:
    assert told(HIGH, (0, 0.95), (60, 0.98), (119, 0.98), (120, 0.98), (130, 0.95)) == [(60, WARNING), (120, ERROR)]
    assert told(HIGH, (0, 0.99), (60, 0.99)) == [(60, ERROR)]


def test_threshold_can_be_a_lower_bound() -> None:
    assert told(LOW, (0, 0.5), (1, 0.1), (2, 0.02), (3, 0.12), (4, 0.14)) == [(1, WARNING), (2, ERROR), (4, 0.14)]


def test_breach_resolves_when_its_metric_disappears() -> None:
    steps = ((0, 0.95), (60, 0.95), (61, None), (60 + GONE_S - 1, None), (60 + GONE_S, None))
    assert told(HIGH, *steps) == [(60, WARNING), (60 + GONE_S, None)]


def test_breach_open_before_a_restart_is_not_repeated_and_resolves() -> None:
    before = ThresholdMonitor((HIGH,))
    for at_s in (0, 60):
        before.step({"x": {"node": 0.95}}, Instant(at_s))
    watch = ThresholdMonitor((HIGH,))
    watch.restore(before.open, Instant(1000))
    assert watch.step({"x": {"node": 0.95}}, Instant(1001)) == []
    assert watch.step({"x": {"node": 0.95}}, Instant(1100)) == []
    assert watch.step({"x": {"node": 0.5}}, Instant(1101)) == []
    (over,) = watch.step({"x": {"node": 0.5}}, Instant(1131))
    assert isinstance(over, Recovered)
    assert watch.open == ()


def test_healthy_metric_leaves_no_state() -> None:
    watch = ThresholdMonitor((HIGH,))
    watch.step({"x": {f"copy {number}": 0.95 for number in range(100)}}, Instant(0))
    watch.step({"x": {f"copy {number}": 0.5 for number in range(100)}}, Instant(1))
    assert watch._cases == {"x": {}}


@pytest.mark.parametrize("rule", THRESHOLD_RULES, ids=lambda rule: rule.figure)
def test_thresholds_of_each_rule_are_ordered_and_have_messages(rule: ThresholdRule) -> None:
    sign = -1 if rule.is_low else 1
    assert sign * rule.clear < sign * rule.warn
    assert rule.error is None or sign * rule.warn < sign * rule.error
    change = Exceeded(figure=rule.figure, subject="node", value=rule.warn, severity=WARNING)
    said = threshold_message(change, Subject(), "n1")
    assert said.startswith("n1: ")
    assert rule.figure not in said, "words, not the name of a figure"


def test_subjects_round_trip_and_invalid_ones_fall_back_to_the_node() -> None:
    web, allocation = ServiceId("default/web"), AllocationId("aaa")
    found = read_subject(replica_subject(web, 2, allocation))
    assert found == Subject(service=web, slot=2, allocation=allocation)
    assert found.name == "web.3"
    assert split_series(f"error_share {service_subject(ServiceId('shop/pay'))}")[1].name == "shop/pay"
    for text in ("node", "copy x", "copy a b c d", ""):
        assert read_subject(text) == Subject()


def changes_of(figure, values):
    """Return the second and severity of each change of a built-in metric; None is a missing sample or a recovery."""
    watch = ThresholdMonitor()
    steps = (watch.step({figure: {} if one is None else {"x": one}}, at) for at, one in enumerate(values))
    return [(at, getattr(one, "severity", None)) for at, changes in enumerate(steps) for one in changes]


def test_service_that_was_very_slow_and_is_now_only_slow_has_a_warning():
    latencies_s = [12.0] * 100 + [1.2] * 100 + [12.0] * 100 + [0.2] * 100
    assert changes_of("latency_p95_s", latencies_s) == [(60, ERROR), (160, WARNING), (260, ERROR), (360, None)]


@pytest.mark.parametrize(("statuses", "fired"), [((500,) * 5, [(3, Severity.ERROR)]), ((500,) * 9 + (200,), [])])
def test_service_that_returns_only_errors_fires_within_seconds(statuses, fired):
    streaks, traffic = FailureStreaks(lambda one: one.answers[5], lambda _: True), RequestMetrics()

    def second():
        for one in statuses:
            traffic.add("web", "*/", one, 0.01)
        return streaks.step(traffic.all())["web"]

    assert changes_of("error_streak", (second() for _ in range(10))) == fired


def test_short_tunnel_outages_do_not_add_up():
    assert changes_of("tunnel_down", [1, 1, None] * 10) == []
    assert changes_of("tunnel_down", [1] * 11 + [None] * 5) == [(10, Severity.WARNING), (14, None)]


def test_quorum_alert_resolves_once_a_bare_majority_is_back():
    assert changes_of("voters_to_spare", [-1] * 10 + [0] * 200) == [
        (5, Severity.ERROR),
        (15, None),
        (166, Severity.WARNING),
    ]
