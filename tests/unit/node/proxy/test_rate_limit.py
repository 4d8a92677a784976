"""Request rate limiting on a virtual clock."""

from hypothesis import given
from hypothesis import strategies as st

from node.proxy.access.rate_limit import RateLimiter, client_key
from orca.model.spec.route_rules import RateSpec

A = ("web", "192.0.2.1")


def test_burst_passes_and_later_requests_are_held_to_the_rate() -> None:
    limiter, rate = RateLimiter(), RateSpec(requests=10, per_s=1.0, burst=3)
    assert [limiter.take(A, rate, 0.0) for _ in range(3)] == [0.0] * 3
    early_s = limiter.take(A, rate, 0.0)
    assert round(early_s, 6) == 0.1
    assert limiter.take(A, rate, 0.05) > 0
    assert limiter.take(A, rate, early_s) == 0.0, "who was refused has not lost anything by asking"
    assert limiter.take(("web", "192.0.2.2"), rate, 0.0) == 0.0


@given(st.lists(st.floats(0, 0.5), max_size=200), st.integers(1, 20), st.integers(1, 20))
def test_no_interval_exceeds_burst_plus_rate(gaps: list[float], requests: int, burst: int) -> None:
    limiter, rate = RateLimiter(), RateSpec(requests=requests, per_s=1.0, burst=burst)
    now, passed = 0.0, []
    for gap in gaps:
        now += gap
        if limiter.take(A, rate, now) == 0.0:
            passed.append(now)
    for first, begun in enumerate(passed):
        for last, ended in enumerate(passed[first:], 1):
            assert last <= burst + (ended - begun) * requests + 1e-6


def test_full_table_evicts_clients_without_debt() -> None:
    limiter, rate = RateLimiter(keys_max=64), RateSpec(requests=1, per_s=1000.0)
    limiter.take(("slow", "x"), rate, 0.0)
    for number in range(1000):
        limiter.take(("web", str(number)), RateSpec(requests=1000, per_s=1.0, burst=1), float(number))
    assert len(limiter) <= 64
    assert limiter.take(("slow", "x"), rate, 999.0) > 0, "it still owes, and was not forgotten for those who do not"


def test_ipv6_prefix_counts_as_one_client() -> None:
    assert client_key("2001:db8:1:2:aaaa::1") == client_key("2001:db8:1:2:bbbb::9") != client_key("2001:db8:1:3::1")
    assert client_key("192.0.2.1") == "192.0.2.1"
