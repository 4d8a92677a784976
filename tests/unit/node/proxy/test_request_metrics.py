"""Response metrics per service."""

import pytest

from node.proxy.request_metrics import BOUNDS_S, RequestMetrics, latency_of
from orca.model.ids import ServiceId

WEB, API = ServiceId("default/web"), ServiceId("default/api")


def test_response_is_counted_by_status_class_and_latency_bucket() -> None:
    counted = RequestMetrics()
    for status, seconds in ((200, 0.005), (204, 0.0051), (503, 60.0)):
        counted.add(WEB, "*/", status, seconds)
    web = counted.all()[WEB]
    assert web.answers == [0, 0, 2, 0, 0, 1]
    assert web.buckets[BOUNDS_S.index(0.005)] == 1
    assert web.buckets[BOUNDS_S.index(0.01)] == 1
    assert web.buckets[-1] == 1
    assert web.seconds == 0.005 + 0.0051 + 60.0


def test_latency_slot_is_within_five_percent_of_the_latency():
    for seconds in (0.0002 * 1.013**step for step in range(1200)):
        counted = RequestMetrics()
        counted.add(WEB, "*/", 200, seconds)
        (slot,) = counted.all()[WEB].routes["*/"].latencies
        assert latency_of(slot) == pytest.approx(seconds, rel=0.05)


def test_service_without_a_route_is_forgotten() -> None:
    counted = RequestMetrics()
    counted.add(WEB, "*/", 200, 0.1)
    counted.add(API, "*/", 200, 0.1)
    counted.add(API, "*/old", None, 0.1)
    counted.keep_only({(API, "*/")})
    assert list(counted.all()) == [API]
    twice = counted.all()[API].plus(counted.all()[API])
    assert {name: one.answers[2] for name, one in twice.routes.items()} == {"*/": 2}
