"""From counters to rates and shares."""

from node.monitoring.timeseries.request_rates import RESPONSES_MIN, STEP_S, WINDOW_S, TrafficMetrics
from node.proxy.request_metrics import RequestMetrics, ServiceTraffic
from orca.model.ids import ServiceId

WEB = ServiceId("default/web")


def answer(traffic: ServiceTraffic, count: int, status: int = 200, seconds: float = 0.004) -> None:
    for _ in range(count):
        traffic.add(status, seconds)


def test_rates_cover_the_previous_second_and_a_restarted_service_has_none() -> None:
    figures, traffic = TrafficMetrics(), ServiceTraffic()
    answer(traffic, 5)
    assert figures.rates({WEB: traffic}) == {}
    answer(traffic, 3)
    assert figures.rates({WEB: traffic}) == {WEB: 3.0}
    assert figures.rates({WEB: ServiceTraffic()}) == {}
    assert figures.rates({}) == {}


def test_ratios_cover_the_window_and_need_enough_responses() -> None:
    figures, traffic = TrafficMetrics(), ServiceTraffic()
    answer(traffic, 1000, 500)
    assert figures.shares({WEB: traffic}) == {}, "what was before is not of the window"
    answer(traffic, RESPONSES_MIN - 1)
    assert figures.shares({WEB: traffic}) == {}
    answer(traffic, 1, 503)
    assert figures.shares({WEB: traffic}) == {WEB: (1 / RESPONSES_MIN, 0.005)}
    for _ in range(WINDOW_S // STEP_S):
        figures.shares({WEB: traffic})
    assert figures.shares({WEB: traffic}) == {}, "the window has passed"


def test_proxy_generated_error_counts_against_the_service() -> None:
    figures, traffic = TrafficMetrics(), ServiceTraffic()
    figures.shares({WEB: traffic})
    figures.rates({WEB: traffic})
    answer(traffic, 30)
    traffic.failed += 10
    assert figures.shares({WEB: traffic}) == {WEB: (0.25, 0.005)}
    assert figures.rates({WEB: traffic}) == {WEB: 40.0}


def test_percentile_is_the_bucket_bound_covering_most_requests() -> None:
    figures, traffic = TrafficMetrics(), ServiceTraffic()
    figures.shares({WEB: traffic})
    answer(traffic, 94, seconds=0.002)
    answer(traffic, 6, seconds=3.0)
    assert figures.shares({WEB: traffic})[WEB][1] == 5.0
    answer(traffic, 100, seconds=0.002)
    assert figures.shares({WEB: traffic})[WEB][1] == 0.0025
    answer(traffic, 100, seconds=60.0)
    assert figures.shares({WEB: traffic})[WEB][1] > 10.0


def test_route_that_fails_does_not_hide_behind_a_busy_one() -> None:
    figures, counted = TrafficMetrics(), RequestMetrics()
    figures.shares(counted.all())
    for _ in range(1000):
        counted.add(WEB, "shop.example/", 200, 0.001)
    for _ in range(RESPONSES_MIN):
        counted.add(WEB, "shop.example/checkout", 500, 3.0)
    assert figures.shares(counted.all()) == {WEB: (1.0, 5.0)}
