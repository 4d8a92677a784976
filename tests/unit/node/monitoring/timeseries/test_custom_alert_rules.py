"""Evaluation of custom alert rules against a node's metrics."""

from typing import Any

from node.monitoring.timeseries.custom_alert_rules import CustomRules
from node.monitoring.timeseries.series_names import NODE, read_subject, replica_subject
from node.monitoring.timeseries.thresholds import Exceeded, Recovered, ThresholdMonitor
from orca.model.alerts.custom_rules import OwnRule
from orca.model.events import Severity
from orca.model.ids import AllocationId, ProjectName, ServiceId
from orca.model.units import Instant

WEB = replica_subject(ServiceId("default/web"), 0, AllocationId("a"))
PAY = replica_subject(ServiceId("shop/pay"), 0, AllocationId("b"))


def rule(name: str = "busy", **fields: Any) -> OwnRule:
    return OwnRule(**{"name": name, "metric": "cpu_milli", "limit": 900.0, "clear": 800.0, "hold_s": 10.0, **fields})


class Node:
    """A watch with rules, once a second."""

    def __init__(self, *rules: OwnRule) -> None:
        self.watch, self.own, self.at_s = ThresholdMonitor(), CustomRules("alpha"), 0.0
        self.adopt(*rules)

    def adopt(self, *rules: OwnRule) -> list[Exceeded | Recovered]:
        return self.own.adopt({one.name: one for one in rules}, self.watch)

    def run(self, seconds: int, **figures: dict[str, float]) -> list[str]:
        told = []
        for _ in range(seconds):
            self.at_s += 1
            for change in self.watch.step(self.own.values(figures), Instant(self.at_s)):
                told.append(self.own.message(change, read_subject(change.subject)))
        return told


def test_rule_fires_after_its_hold_time_and_resolves_after_its_quiet_period() -> None:
    node = Node(rule(message="scale it", calm_s=5.0, severity=Severity.ERROR))
    assert node.run(10, cpu_milli={WEB: 950}) == []
    assert node.run(1, cpu_milli={WEB: 950}) == [
        "web.1: cpu_milli is 0.95 cores, at or above 0.9 cores (rule busy): scale it"
    ]
    assert node.watch.open[0].severity is Severity.ERROR
    assert node.run(20, cpu_milli={WEB: 850}) == [], "between the limit and `clear` nothing changes"
    assert node.run(6, cpu_milli={WEB: 700}) == ["web.1: cpu_milli recovered to 0.7 cores (rule busy)"]


def test_rule_applies_to_a_service_project_or_node() -> None:
    node = Node(
        rule("one", service=ServiceId("shop/pay"), hold_s=0.0),
        rule("two", project=ProjectName("default"), hold_s=0.0),
        rule("three", node="beta", hold_s=0.0),
        rule("four", metric="disk_free_share", limit=0.2, clear=0.3, is_low=True, node="alpha", hold_s=0.0),
    )
    told = node.run(1, cpu_milli={WEB: 950, PAY: 950}, disk_free_share={NODE: 0.1})
    assert [one.partition(" (")[2][:-1] for one in told] == ["rule one", "rule two", "rule four"]
    assert [one.partition(":")[0] for one in told] == ["shop/pay.1", "web.1", "alpha"]


def test_removed_or_changed_rule_resolves_its_alerts() -> None:
    node = Node(rule(hold_s=0.0), rule("kept", hold_s=0.0))
    node.run(1, cpu_milli={WEB: 950})
    assert [one.figure for one in node.adopt(rule(limit=990.0, hold_s=0.0), rule("kept", hold_s=0.0))] == ["rule:busy"]
    assert node.run(3, cpu_milli={WEB: 950}) == []
    assert [one.figure for one in node.adopt()] == ["rule:kept"]
    assert node.watch.open == ()
