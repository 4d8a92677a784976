"""From the counters of several proxies to the impact of an alert, and its place in the list."""

from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from node.alerts.diagnosis.impact.assessment import by_impact, with_impact
from node.alerts.diagnosis.impact.measurement import Traffic, measure
from node.alerts.notifications.templates import describe
from node.alerts.notifications.update_policy import ChannelKnowledge
from node.core.alerts.open_alerts import with_alerts
from node.monitoring.timeseries.request_rates import TrafficMetrics
from node.monitoring.timeseries.traffic_windows import STEP_S
from node.proxy.path_pattern import path_pattern, representative_path
from node.proxy.request_metrics import FAILING_PATHS_MAX, RequestMetrics
from orca.commands.ps import degraded_of
from orca.model.alerts.views import AlertImpact, AlertRule, AlertState, AlertView
from orca.model.events import Severity
from tests.support.orca.commands.views import allocation_view, service
from tests.unit.node.alerts.diagnosis.test_root_cause import service as observation

WEB = "default/web"
NOW_MS = 1_000_000
GOOD = ("/items", 200, 0.01)
BAD = ("/checkout?card=4111", 500, 0.01)
SLOW = ("/items", 200, 8.0)


def alert(name="web", **fields):
    usual = {"rule": AlertRule.ERROR_SURGE, "severity": Severity.ERROR, "state": AlertState.FIRING, "since_ms": 1}
    usual |= {"last_ms": 1, "facts": ("It fails.",), "service": f"default/{name}", "id": f"error-surge:default/{name}"}
    return AlertView(subject=name, **usual | fields)


def served(steps, clock_s=0):
    """Return the report of a node that served these requests in each step."""
    counters = RequestMetrics()
    metrics = TrafficMetrics()
    for requests in steps:
        for target, status, seconds in requests:
            counters.add(WEB, "route", status, seconds)
            if status >= 500:
                counters.add_failing_path(WEB, "route", target)
        clock_s += STEP_S
        metrics.step(counters.all(), clock_s, (), lambda _: True)
    return metrics.recent_requests(WEB, clock_s)


def assessed(*reports, **fields):
    view = alert(**fields)
    events = [SimpleNamespace(service=WEB, figure="error_share", message=quote) for quote in view.quotes]
    return with_impact(view, {WEB: measure(reports, NOW_MS)}, {}, (), events)


@pytest.mark.parametrize(
    ("steps", "text"),
    [
        ([[GOOD] * 4] * 8 + [[GOOD, BAD] * 2] * 4, "About 50% of requests fail, only on /checkout."),
        ([[GOOD] * 9 + [BAD], [BAD] * 10], "All requests fail, on /checkout."),
        ([[BAD] * 999 + [GOOD]] * 2, "About 99% of requests fail, only on /checkout."),
        ([[GOOD] * 999 + [BAD]] * 2, "Up to 1% of requests fail, only on /checkout."),
        ([[BAD] * 4] * 6 + [[GOOD] * 4] * 6, "No requests fail now."),
        ([[SLOW] * 4, []] * 4, "All requests wait longer than 2.5s."),
        ([[("/old", 500, 0)]] * 3 + [[GOOD] * 9] * 6 + [[BAD]] * 3, "All requests fail, on /checkout."),
        ([[(f"/{name}", 500, 0) for name in "ddccbba"]], "All requests fail, including those for /b, /c and /d."),
    ],
)
def test_impact_describes_only_the_present_trouble(steps, text):
    assert assessed(served(steps)).impact.text == text


def test_errors_of_a_cause_that_has_ended_are_no_impact_once_requests_succeed():
    assert assessed(served([[BAD] * 4] * 6 + [[GOOD]]), is_recovering=True).impact.text == "No requests fail now."
    assert assessed(served([[BAD] * 4] * 6), is_recovering=True).impact.failed_share == 1


def test_share_counts_the_requests_of_all_nodes_whatever_their_clocks():
    impact = assessed(served([[BAD] * 10] * 12), served([[GOOD] * 30] * 12, clock_s=777)).impact
    assert impact.failed_share == 0.25


def test_requests_from_minutes_ago_say_nothing_about_now():
    silent = served([[BAD] * 9] + [[]] * 30)
    assert assessed(silent).impact is None
    assert measure([silent], NOW_MS).times.last_bad_ms == NOW_MS - 150_000


def test_alert_has_one_share_and_the_time_of_the_last_error():
    found = assessed(served([[GOOD, BAD]] * 5 + [[]]), quotes=("web: 34% of responses were 5xx errors",))
    text = "\n".join(describe(found))
    assert (text.count("%"), "50%" in text) == (1, True)
    assert found.last_ms == NOW_MS - STEP_S * 1000


def test_changing_impact_sends_no_update():
    channel = ChannelKnowledge()
    channel.delivered([assessed(served([[GOOD, BAD]]))], NOW_MS)
    assert not channel.has_update(assessed(served([[BAD]])))


def test_old_revision_that_serves_is_named():
    view = service(
        "web", allocation_view("web", 0, 1, ready=True), allocation_view("web", 0, 2, ready=False), revision=2
    )
    seen = replace(observation("web", 80), view=replace(view, replicas=1))
    impact = with_impact(alert(root_service=WEB), {WEB: Traffic()}, {WEB: seen}).impact
    assert (impact.text, impact.serving_revision) == ("No requests fail now. The old revision 1 still serves.", 1)


def test_lost_host_has_the_impact_of_its_services():
    lost = alert("n2", rule=AlertRule.NODE_FAILED, service=None, affected=("default/db", WEB))
    impact = with_impact(lost, {WEB: Traffic(failed_share=1.0)}, {}, ["default/db"]).impact
    assert impact.text == "All requests to web fail. No replica of db is ready."


def test_unrelated_alert_is_not_blamed_for_errors():
    assert assessed(served([[BAD]]), rule=AlertRule.STANDBY_STALE).impact is None


def test_alerts_and_degraded_services_are_ordered_by_harm():
    alerts = [
        alert("all", impact=AlertImpact(text="", failed_share=1.0)),
        alert("worker", impact=AlertImpact(text="", is_down=True)),
        alert("slow", impact=AlertImpact(text="", failed_share=0.0, slow_share=1.0), severity=Severity.WARNING),
        alert("unknown"),
        alert("shielded", impact=AlertImpact(text="", failed_share=0.0)),
    ]
    assert by_impact(reversed(alerts)) == alerts

    views = with_alerts(tuple(service(name) for name in ("shielded", "worker")), tuple(alerts))
    assert [view.alert_rank for view in views] == [2, 1]
    assert [entry.service for entry in degraded_of(views)] == ["default/worker", "default/shielded"]


@pytest.mark.parametrize(
    ("target", "path"),
    [
        ("/", "/"),
        ("/api/v2/getUser?token=hush", "/api/v2/getUser"),
        ("/orders/1234/pay.php", "/orders/*/pay.php"),
        ("/reset/hXkQpLzRt", "/reset/*"),
        ("/users/ann@example.com;session=1", "/users/*"),
        ("/`reboot`/<b>/\x1b[2J", "/*/*/*"),
        ("/" + "a" * 9000, "/*"),
        ("/a" * 4000, "/a/a/a/a/*"),
    ],
    ids=range(8),
)
def test_path_keeps_only_plain_words(target, path):
    assert path_pattern(target) == path


@given(st.text("/?.-aB019", max_size=40))
def test_representative_path_has_the_pattern_of_its_target(target):
    assert path_pattern(representative_path(target)) == path_pattern(target)


def test_targets_of_one_endpoint_share_a_representative_path():
    assert representative_path("/v2/orders/17?page=1") == representative_path("/v2/orders/90210?sort=price")


def test_many_paths_neither_grow_the_table_nor_displace_a_frequent_one():
    counters = RequestMetrics()
    for letter in "abcdefghijklmnopqrstuvwxyz":
        counters.add_failing_path(WEB, "route", "/checkout")
        counters.add_failing_path(WEB, "route", f"/{letter}")
    paths = counters.all()[WEB].failing_paths
    assert (len(paths), paths["/checkout"]) == (FAILING_PATHS_MAX, 26)
