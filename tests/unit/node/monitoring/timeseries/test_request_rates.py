"""From the proxy counters of several nodes to the figures that they show and the alerts that they raise."""

import itertools
import random
from types import SimpleNamespace

import msgspec
import pytest

from gossip.facts import FactLearned
from gossip.facts.config import VALUE_BYTES_MAX
from node.alerts.rule_engine import evaluate
from node.cluster.membership.peer_facts import TRAFFIC_KEY, PeerFacts
from node.core.monitoring.traffic_report import encode_traffic
from node.core.state.observed_state import ObservedTable
from node.monitoring.timeseries.recorder import MetricsCollector
from node.monitoring.timeseries.request_rates import RequestRates
from node.monitoring.timeseries.silent_failure_metrics import SilentFailures
from node.monitoring.timeseries.thresholds import OpenCase
from node.monitoring.timeseries.traffic_context import TrafficContext
from node.proxy.request_metrics import RequestMetrics
from orca.model.alerts.custom_rules import OwnRule
from orca.model.alerts.views import AlertState
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.services.views import RolloutState
from tests.support.node.api.fake_node import spec

WEB = "default/web"
ERRORS, SLOW = f"error-surge:{WEB}", f"slow-answers:{WEB}"
OK, FAILED, LATE, ABANDONED = (200, 0.01), (500, 0.01), (200, 4.0), (None, 30.0)


class Node:
    """A node's collector, with a proxy that the test feeds and no other metrics."""

    def __init__(self, site, name):
        self.site, self.name = site, name
        self.counted, self.facts = RequestMetrics(), PeerFacts(ObservedTable())
        self.services, self.quick, self.queues, self.take_active_services = self.counted.all, dict, dict, tuple
        self.collector = MetricsCollector(
            name,
            site,
            None,
            self,
            self,
            None,
            self,
            traffic=TrafficContext(self.publish, lambda: site.state),
            silent_failures=SilentFailures(lambda: site.state, None, site),
            clock_offset_s=float,
            own_rules=lambda: site.rules,
        )
        self.facts.on_traffic.subscribe(self.collector.update_peer)

    def append(self, kind, message, **fields):
        self.site.events.append(
            NodeEvent(node=self.name, sequence=len(self.site.events), kind=kind, message=message, **fields)
        )

    def publish(self, report):
        value = encode_traffic(report) if report.services else None
        self.site.published.append(value)
        for other in self.site.nodes:
            if other is not self and not self.site.cut_off & {self, other}:
                other.facts.learn(FactLearned(writer=self.name, key=TRAFFIC_KEY, version=1, value=value), is_ours=True)

    def shown(self, figure):
        return self.collector.recorder.minute().series[f"{figure} service {WEB}"][self.site.at_s % 60]


class Site:
    """One service behind several nodes, and their clock."""

    def __init__(self, count=3):
        self.at_s = 0
        self.events, self.published, self.cut_off, self.rules = [], [], set(), {}
        first = SimpleNamespace(revision=1, template="1")
        self.record = SimpleNamespace(
            is_stopped=False, maintenance=None, spec=spec("web"), revisions=[first], rollout=None
        )
        table = SimpleNamespace(of_projects=lambda _: [self.record])
        self.state = SimpleNamespace(services={WEB: self.record}, service_table=table, alert_marks={})
        self.nodes = [Node(self, f"n{number}") for number in range(count)]
        self._turns, self._due = itertools.count(), 0

    def now(self):
        return float(self.at_s)

    def wall(self):
        return self.at_s * 1000

    def run(self, seconds, per_minute=0, outcomes=(OK,), *, via=None, route="*/"):
        """Send requests to the nodes in turn, and let time pass."""
        nodes, outcomes = via or self.nodes, itertools.cycle(outcomes)
        for _ in range(seconds):
            self.at_s += 1
            count, self._due = divmod(self._due + per_minute, 60)
            for status, waited_s in itertools.islice(outcomes, count):
                counted = nodes[next(self._turns) % len(nodes)].counted
                if status is None:
                    counted.unanswered(WEB, route, waited_s)
                    counted.abandoned(WEB, route, waited_s)
                else:
                    counted.add(WEB, route, status, waited_s)
            for node in self.nodes:
                node.collector.tick()

    def begin_rollout(self, ahead_s=0):
        """Add a revision with other replicas, as a deploy, a rollback or a restart does."""
        number = len(self.record.revisions) + 1
        at_ms = self.wall() + 1000 * ahead_s
        self.record.revisions.append(SimpleNamespace(revision=number, template=str(number), at_ms=at_ms))
        self.record.rollout = SimpleNamespace(revision=number, state=RolloutState.PROGRESSING)

    def complete_rollout(self):
        self.record.rollout.state, self.record.rollout.ended_at_ms = RolloutState.COMPLETED, self.wall()

    def resolve(self, alert):
        self.state.alert_marks[alert] = SimpleNamespace(resolved=SimpleNamespace(at_ms=self.wall()))

    def firing(self):
        resolved = {alert: mark.resolved.at_ms for alert, mark in self.state.alert_marks.items()}
        alerts = evaluate(self.events, self.wall(), {}, frozenset(), resolved)
        return {one.id: one.severity for one in alerts if one.state is AlertState.FIRING}


@pytest.mark.parametrize(("per_minute", "within_s"), [(600, 60), (45, 60), (6, 120), (1, 360)])
@pytest.mark.parametrize(
    ("bad", "alert", "severity", "more_s"),
    [(FAILED, ERRORS, Severity.ERROR, 0), (LATE, SLOW, Severity.WARNING, 60), (ABANDONED, SLOW, Severity.ERROR, 60)],
)
def test_half_of_the_requests_going_wrong_is_an_alert(per_minute, within_s, bad, alert, severity, more_s):
    site = Site()
    site.run(within_s + more_s, per_minute, (bad, OK))
    assert site.firing() == {alert: severity}


@pytest.mark.parametrize(("per_minute", "seconds"), [(1, 1500), (45, 300)])
def test_site_that_goes_on_failing_at_random_keeps_one_alert(per_minute, seconds):
    site, rng = Site(), random.Random(1)
    site.run(60, 20)
    site.run(seconds, per_minute, [rng.choice((OK, FAILED)) for _ in range(500)])
    assert site.firing() == {ERRORS: Severity.ERROR}
    assert {one.kind for one in site.events if one.figure == "error_share"} == {EventKind.FIGURE_EXCEEDED}


def test_quiet_nodes_show_the_error_rate_that_the_client_sees():
    site = Site()
    site.run(120, 45, (FAILED, OK, OK))  # all errors pass through one node
    assert [node.shown("error_share") for node in site.nodes] == [pytest.approx(1 / 3, rel=0.1)] * 3
    assert {one.node for one in site.events} == {"n0"}


@pytest.mark.parametrize("per_minute", [0, 1, 20, 45])
@pytest.mark.parametrize("bad", [FAILED, LATE])
def test_stray_failure_pages_nobody(per_minute, bad):
    site = Site()
    site.rules["strict"] = OwnRule(name="strict", metric="error_share", limit=0.3, clear=0.2, hold_s=0.0)
    site.run(60, per_minute)
    site.run(1, 60, (bad,))
    site.run(200, per_minute)
    assert site.events == []
    assert site.published[-1:] in ([], [None]), "the nodes have stopped exchanging counts"


def test_maintenance_page_is_not_an_outage():
    site = Site()
    site.state.services[WEB].maintenance = "back at noon"
    for _ in range(60):
        site.nodes[0].counted.add(WEB, "*/", None, 0.0)
        site.run(1)
    site.state.services[WEB].maintenance = None
    site.run(60, 6)
    assert site.events == []


def test_page_that_loads_during_a_restart_pages_nobody():
    site = Site()
    site.run(1, 6 * 60, (FAILED,))
    site.run(200)
    assert site.events == []


@pytest.mark.parametrize(("per_minute", "resolved_s"), [(600, 130), (45, 130), (6, 130), (1, 250)])
def test_outage_ends_soon_after_requests_succeed_and_a_later_stray_does_not_reopen_it(per_minute, resolved_s):
    site = Site()
    site.run(max(60, 420 // per_minute), per_minute, (FAILED,))
    assert site.firing() == {ERRORS: Severity.ERROR}
    site.run(resolved_s, per_minute)
    assert site.firing() == {}
    site.run(1, 60, (FAILED,))
    site.run(60, per_minute)
    assert site.firing() == {}


def rolled_back_before_the_alert(bad, count=3):
    """Return a site whose bad requests began 15 s before a rollback, and went on until that had completed."""
    site = Site(count)
    site.run(15, 12, (bad,))
    site.begin_rollout()
    site.run(5, 12, (bad,))
    site.complete_rollout()
    assert site.events == []
    return site


@pytest.mark.parametrize("count", [1, 3])
@pytest.mark.parametrize("per_minute", [0, 2, 6, 45])
@pytest.mark.parametrize("bad", [FAILED, LATE, ABANDONED])
def test_bad_requests_from_before_a_rollback_raise_no_alert_after_it(bad, per_minute, count):
    site = rolled_back_before_the_alert(bad, count)
    site.run(200, per_minute)
    assert site.events == []


@pytest.mark.parametrize("per_minute", [6, 600])
@pytest.mark.parametrize(("bad", "alert"), [(FAILED, ERRORS), (LATE, SLOW), (ABANDONED, SLOW)])
def test_restored_revision_that_fails_too_raises_an_alert(bad, alert, per_minute):
    site = rolled_back_before_the_alert(bad)
    site.run(150, per_minute, (bad, OK))
    assert list(site.firing()) == [alert]


def test_streak_does_not_continue_across_a_rollback():
    site = rolled_back_before_the_alert(FAILED, count=1)
    site.run(1, 60, (FAILED,))
    site.run(60)
    assert site.events == []


def test_faulty_deploy_is_noticed_as_soon_as_any_other_failure():
    deployed, unchanged = Site(), Site()
    deployed.begin_rollout()
    for site in (deployed, unchanged):
        site.run(20, 30, (FAILED, OK))
    deployed.complete_rollout()
    for site in (deployed, unchanged):
        site.run(60, 30, (FAILED, OK))
    assert deployed.events == unchanged.events != []


def test_deploy_does_not_resolve_the_alert_of_a_route_that_nobody_has_requested_since():
    site = Site()
    site.run(90, 12, (FAILED,), route="*/checkout")
    site.begin_rollout()
    site.complete_rollout()
    site.run(200, 600)
    assert ERRORS in site.firing()


def test_revision_from_a_clock_that_was_ahead_suppresses_nothing():
    site = Site()
    site.begin_rollout(ahead_s=3600)
    site.run(60, 45, (FAILED, OK))
    assert ERRORS in site.firing()


def silent_after_an_outage(bad=FAILED, per_minute=45):
    site = Site()
    site.run(150, per_minute, (bad,), via=site.nodes[:1])
    assert list(site.firing().values()) == [Severity.ERROR]
    site.run(160)
    return site


@pytest.mark.parametrize("per_minute", [6, 600])
@pytest.mark.parametrize(("bad", "alert"), [(FAILED, ERRORS), (ABANDONED, SLOW)])
def test_silence_leaves_a_warning_until_requests_succeed_on_any_node(per_minute, bad, alert):
    site = silent_after_an_outage(bad, per_minute)
    assert site.firing() == {alert: Severity.WARNING}
    site.run(2000 if per_minute == 6 else 100)
    assert site.firing() == {alert: Severity.WARNING}
    assert "too few requests have succeeded to confirm a recovery" in site.events[-1].message
    site.run(100, 6, via=site.nodes[1:])
    assert site.firing() == {}


def test_failures_after_a_silence_are_an_error_again():
    site = silent_after_an_outage()
    site.run(40, 45, (FAILED, OK))
    assert site.firing() == {ERRORS: Severity.ERROR}


@pytest.mark.parametrize("silent_s", [0, 200])
@pytest.mark.parametrize("how", ["stopped", "removed", "resolved"])
def test_alert_that_was_ended_stays_closed_until_it_happens_again(how, silent_s):
    site = Site()
    site.run(60, 45, (FAILED,))
    site.run(silent_s)
    record = site.state.services[WEB]
    if how == "resolved":
        site.resolve(ERRORS)
    elif how == "stopped":
        record.is_stopped = True
    else:
        del site.state.services[WEB]
    site.run(10)
    site.state.services[WEB], record.is_stopped = record, False
    site.run(200)
    assert site.firing() == {}
    site.run(90, 45, (FAILED, *[OK] * 7))
    assert ERRORS in site.firing()


def test_restarted_node_keeps_its_alert_and_learns_of_the_recovery_from_the_others():
    site = silent_after_an_outage()
    cases = msgspec.msgpack.encode(site.nodes[0].collector._watch.open)
    site.nodes[0] = Node(site, "n0")
    site.nodes[0].collector._watch.restore(msgspec.msgpack.decode(cases, type=tuple[OpenCase, ...]), site.now())
    site.run(100)
    assert site.firing() == {ERRORS: Severity.WARNING}
    site.run(100, 6, via=site.nodes[1:])
    assert site.firing() == {}


def test_node_that_hears_from_no_other_judges_its_own_requests():
    """Its peers are unreachable, or of a release that reports nothing."""
    site = Site()
    site.cut_off = set(site.nodes)
    site.run(60, 45, (FAILED, OK))
    assert site.firing() == {ERRORS: Severity.ERROR}
    site.run(150, 45)
    assert site.firing() == {}


def test_failing_route_hides_neither_behind_a_busy_one_nor_in_its_own_silence():
    site = Site()
    for _ in range(6):
        site.run(14, 600)
        site.run(1, 60, (FAILED,), route="*/checkout")
    assert site.firing() == {ERRORS: Severity.ERROR}
    site.run(200, 600)
    assert site.firing() == {ERRORS: Severity.WARNING}


def test_custom_rule_sees_a_quiet_site_and_outlasts_silence():
    site, alert = Site(), f"own:{WEB}#sluggish"
    site.rules["sluggish"] = OwnRule(name="sluggish", metric="latency_p95_s", limit=0.5, clear=0.4)
    site.run(300, 6, ((200, 0.7),), via=site.nodes[:1])
    site.run(300)
    assert list(site.firing()) == [alert]
    site.run(200, 45, via=site.nodes[1:])
    assert site.firing() == {}


def test_healthy_cluster_exchanges_nothing_and_shows_the_p95_of_its_requests():
    site = Site()
    site.run(60, 600, [(200, 0.002)] * 90 + [(200, 1.07)] * 10)
    assert site.published == []
    assert [node.shown("latency_p95_s") for node in site.nodes] == [pytest.approx(1.07, rel=0.05)] * 3


def test_report_about_very_many_failing_services_fits_in_a_fact():
    site = Site(1)
    for number in range(1000):
        site.state.services[f"project{number}/web"] = site.state.services[WEB]
        site.nodes[0].counted.add(f"project{number}/web", "a-long-name.example.com/" * 4, None, 0.0)
    site.run(1)
    assert 0 < len(site.published[0]) < VALUE_BYTES_MAX


def test_rates_include_the_first_request_and_spread_over_a_stall():
    rates, counted = RequestRates(), RequestMetrics()
    assert rates.step(counted.all(), 0.0) == {}
    counted.add(WEB, "*/", None, 0.0)
    assert rates.step(counted.all(), 1.0) == {WEB: 1.0}
    for _ in range(6):
        counted.add(WEB, "*/", 200, 0.0)
    assert rates.step(counted.all(), 4.1) == {WEB: 2.0}
