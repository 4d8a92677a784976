"""Alerts from metrics that breach their thresholds."""

import msgspec
import pytest

from node.alerts.rule_docs import rule_views
from node.alerts.rule_engine import evaluate, service_of
from node.monitoring.alert_rules import RULES, THRESHOLD_RULES
from orca.model.alerts.custom_rules import CUSTOM_RULE_PREFIX
from orca.model.alerts.views import AlertRule, AlertState
from orca.model.events import EventKind, Severity
from orca.model.ids import NodeId
from orca.model.spec.job_derivation import RUN_OVERDUE, RUN_TIMED_OUT
from orca.model.units import WallMs
from tests.unit.node.alerts.test_rule_engine import N1, N2, NAMES, WEB, History

K = EventKind


class Measured(History):
    """With figures."""

    def figure(
        self,
        at_s: float,
        figure: str,
        *,
        allocation: str | None = None,
        node: NodeId = N1,
        severity: Severity | None = Severity.WARNING,
        is_of_service: bool = True,
    ) -> None:
        """It has gone too far; with no severity it has settled."""
        kind = K.FIGURE_SETTLED if severity is None else K.FIGURE_EXCEEDED
        self.tell(
            at_s, kind, "something: 95 %", allocation=allocation, node=node, service=WEB if is_of_service else None
        )
        self.events[-1] = msgspec.structs.replace(self.events[-1], figure=figure, severity=severity or Severity.INFO)


def test_replicas_near_their_limit_share_one_alert_until_the_last_recovers() -> None:
    history = Measured()
    history.figure(10, "memory_share", allocation="a")
    history.figure(20, "memory_share", allocation="b", node=N2)
    alert = history.at(21)[AlertRule.MEMORY_PRESSURE]
    assert (alert.severity, alert.since_ms, alert.nodes) == (Severity.WARNING, 10_000, (N1, N2))
    assert alert.facts == ("web is near its memory limit: 2 replicas on one, two.",)
    assert alert.causes[0].command == "orca stats web --since 1h"
    history.figure(30, "memory_share", allocation="a", severity=None)
    assert history.at(31)[AlertRule.MEMORY_PRESSURE].state is AlertState.FIRING
    history.tell(40, K.ALLOCATION_STOPPED, allocation="b", node=N2)
    assert history.at(41)[AlertRule.MEMORY_PRESSURE].state is AlertState.RESOLVED


def test_alert_seen_by_two_nodes_resolves_when_both_see_it_end() -> None:
    history = Measured()
    history.figure(10, "error_share", severity=Severity.ERROR)
    history.figure(11, "error_share", node=N2)
    assert history.at(12)[AlertRule.ERROR_SURGE].severity is Severity.ERROR
    history.figure(20, "error_share", severity=None)
    left = history.at(21)[AlertRule.ERROR_SURGE]
    assert (left.state, left.severity) == (AlertState.FIRING, Severity.WARNING)
    history.figure(30, "error_share", node=N2, severity=None)
    assert history.at(31)[AlertRule.ERROR_SURGE].state is AlertState.RESOLVED


def test_escalation_keeps_the_alert_and_changes_its_severity() -> None:
    history = Measured()
    history.figure(10, "disk_free_share", is_of_service=False)
    first = history.at(11)[AlertRule.DISK_PRESSURE]
    history.figure(20, "disk_free_share", severity=Severity.ERROR, is_of_service=False)
    second = history.at(21)[AlertRule.DISK_PRESSURE]
    assert (first.id, first.since_ms) == (second.id, second.since_ms)
    assert [first.severity, second.severity] == [Severity.WARNING, Severity.ERROR]
    assert second.node == N1


def test_metrics_of_one_disk_do_not_resolve_each_other() -> None:
    history = Measured()
    history.figure(10, "disk_free_share", is_of_service=False)
    history.figure(11, "inode_free_share", is_of_service=False)
    history.figure(20, "inode_free_share", is_of_service=False, severity=None)
    assert history.at(21)[AlertRule.DISK_PRESSURE].state is AlertState.FIRING
    assert list(history.at(21)) == [AlertRule.DISK_PRESSURE], "and are no business of other rules"


def test_oom_kill_supersedes_the_memory_pressure_alert() -> None:
    history = Measured()
    history.figure(10, "memory_share", allocation="a")
    history.crash(20, "a", code=137, why="out of memory (exit code 137)")
    found = history.at(21)
    assert AlertRule.MEMORY_PRESSURE not in found
    assert found[AlertRule.OUT_OF_MEMORY].stands_for == ("memory-pressure:default/web",)


def test_every_metric_has_a_rule_and_every_rule_states_its_thresholds() -> None:
    watched = {one for spec in RULES for one in spec.figures}
    assert watched == {one.figure for one in THRESHOLD_RULES} | {CUSTOM_RULE_PREFIX, RUN_OVERDUE, RUN_TIMED_OUT}
    views = {one.rule: one for one in rule_views()}
    assert views[AlertRule.DISK_PRESSURE].fires == (
        "when disk_free_share is at most 0.1 for 1m (error at 0.03); "
        "when inode_free_share is at most 0.1 for 1m (error at 0.03); "
        "when engine_disk_free_share is at most 0.1 for 1m (error at 0.03); "
        "when engine_inode_free_share is at most 0.1 for 1m (error at 0.03); "
        "when pool_free_share is at most 0.05 for 1m"
    )
    assert views[AlertRule.CLOCK_SKEW].ends == "when clock_offset_s is below 1; with `orca alerts resolve`"


def test_every_rule_has_a_message_and_causes() -> None:
    for spec in RULES:
        history = Measured()
        kind = next(iter(spec.raised_by))
        if spec.rule is AlertRule.RUNTIME_DOWN:
            history.tell(0, K.RUNTIME_UP, "docker is up", service=None)
        for at_s in range(spec.count):
            message = "x ended: out of memory" if spec.is_out_of_memory else "three (10.0.0.3:7946) x"
            message = "docker is down" if spec.rule is AlertRule.RUNTIME_DOWN else message
            severity = Severity.WARNING if Severity.WARNING in spec.raised_at else Severity.ERROR
            history.tell(at_s * 15 + 1, kind, message, allocation="a", severity=severity)
            history.events[-1] = msgspec.structs.replace(history.events[-1], figure=min(spec.figures, default=""))
        members = frozenset({"three", *NAMES.values()})
        found = {one.rule: one for one in evaluate(history.events, history.events[-1].at_ms, NAMES, members)}
        late = {one.rule: one for one in evaluate(history.events, history.events[-1].at_ms + 40_000, NAMES, members)}  # type: ignore[arg-type]
        alert = found.get(spec.rule) or late[spec.rule]
        assert alert.facts[0]
        assert "{" not in alert.facts[0]
        assert alert.causes


def test_custom_rule_alerts_per_service_and_node_with_its_message_quoted() -> None:
    history = Measured()
    history.figure(10, "rule:busy", allocation="a", severity=Severity.ERROR)
    history.figure(11, "rule:busy", allocation="b", node=N2)
    history.figure(12, "rule:cold", allocation="b")
    history.figure(13, "rule:busy", is_of_service=False)
    found = evaluate(history.events, WallMs(20_000), NAMES, frozenset({"one", "two"}))
    assert {one.id for one in found} == {"own:default/web#busy", "own:default/web#cold", "own:n-1#busy"}
    alert = next(one for one in found if one.id == "own:default/web#busy")
    assert (alert.severity, alert.service, alert.nodes) == (Severity.ERROR, WEB, (N1, N2))
    assert alert.facts[0] == "web crossed the threshold of custom rule busy; reported by one, two."
    assert alert.quotes == ("something: 95 %",)
    assert service_of(alert.id) == WEB
    assert service_of("own:n-1#busy") is None
    history.figure(30, "rule:busy", allocation="a", severity=None)
    history.figure(31, "rule:busy", allocation="b", node=N2, severity=None)
    states = {one.id: one.state for one in evaluate(history.events, WallMs(40_000), NAMES, frozenset({"one", "two"}))}
    assert states["own:default/web#busy"] is AlertState.RESOLVED
    assert states["own:default/web#cold"] is AlertState.FIRING


@pytest.mark.parametrize(
    ("figure", "rule", "command"),
    [
        ("voters_to_spare", AlertRule.QUORUM_AT_RISK, "orca quorum"),
        ("address_failures", AlertRule.ADDRESS_FAILED, "orca address"),
        ("backup_overdue_s", AlertRule.BACKUP_OVERDUE, "orca backup ls"),
        ("wal_archive_lag_s", AlertRule.BACKUP_OVERDUE, "orca backup ls"),
    ],
)
def test_cluster_problem_is_one_alert_whichever_node_reports_it(figure: str, rule: AlertRule, command: str) -> None:
    history = Measured()
    for node in (N1, N2):
        history.figure(10, figure, node=node, is_of_service=False, severity=Severity.ERROR)
    alert = history.at(11)[rule]
    assert (alert.id, alert.severity) == (f"{rule.value}:cluster", Severity.ERROR)
    assert alert.causes[0].command == command
    assert "one, two" in alert.facts[0]
    for node in (N1, N2):
        history.figure(20, figure, node=node, is_of_service=False, severity=None)
    assert history.at(21)[rule].state is AlertState.RESOLVED


def test_alert_that_was_raised_by_a_clock_ahead_resolves_after_the_correction() -> None:
    history = Measured()
    history.figure(90, "clock_offset_s", is_of_service=False)
    history.figure(10, "clock_offset_s", is_of_service=False, severity=None)
    assert history.at(100)[AlertRule.CLOCK_SKEW].state is AlertState.RESOLVED
