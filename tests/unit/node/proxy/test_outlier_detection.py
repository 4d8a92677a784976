"""Outlier detection ejects failing replicas, on a virtual clock."""

from hypothesis import given
from hypothesis import strategies as st

from node.proxy.routing.outlier_detection import EJECT_S, EJECT_S_MAX, STREAK, TRIAL_S, OutlierDetector, RetryBudget
from node.proxy.routing.route_table import Target
from orca.model.ids import AllocationId
from orca.model.units import Instant

A, B, C = (AllocationId(name) for name in "abc")
TARGETS = tuple(Target(allocation=one, port=80, host="127.0.0.1", host_port=1) for one in (A, B, C))


def names(outliers: OutlierDetector, now: float) -> str:
    return "".join(one.allocation for one in outliers.not_ejected(TARGETS, Instant(now)))


def fail(outliers: OutlierDetector, allocation: AllocationId, times: int, now: float = 0.0) -> None:
    for _ in range(times):
        outliers.failed(allocation, Instant(now))


def test_replica_with_consecutive_failures_is_ejected_and_returns() -> None:
    outliers = OutlierDetector()
    fail(outliers, A, STREAK - 1)
    assert names(outliers, 0.0) == "abc"
    outliers.succeeded(A, Instant(0.0))
    fail(outliers, A, STREAK - 1)
    assert names(outliers, 0.0) == "abc", "an answer in between ends the streak"
    fail(outliers, A, 1)
    assert (names(outliers, 0.0), names(outliers, EJECT_S)) == ("bc", "abc")


def test_ejection_time_grows_for_repeated_failures() -> None:
    outliers, now, lengths = OutlierDetector(), 0.0, []
    fail(outliers, A, STREAK)
    for _ in range(8):
        lengths.append(outliers.ejected_until(A) - now)
        now = outliers.ejected_until(A)
        fail(outliers, A, 1, now)
    assert lengths[:4] == [EJECT_S, 2 * EJECT_S, 4 * EJECT_S, 8 * EJECT_S]
    assert lengths[-1] == EJECT_S_MAX
    now = outliers.ejected_until(A) + EJECT_S_MAX
    outliers.succeeded(A, Instant(now))
    assert not outliers.failing, "after a long time in good health nothing is held against it"


def test_at_least_half_of_the_replicas_keep_their_requests() -> None:
    outliers = OutlierDetector()
    for number, one in enumerate((A, B, C)):
        fail(outliers, one, STREAK, float(number))
    assert names(outliers, 3.0) == "ab", "those that come back soonest stay"
    assert [one.allocation for one in outliers.not_ejected(TARGETS[:1], Instant(3.0))] == [A]


def open_ones(outliers: OutlierDetector, now: float) -> str:
    return "".join(one.allocation for one in outliers.allowed_by_breaker(TARGETS, Instant(now)))


def test_open_breaker_ejects_all_and_one_request_probes_recovery() -> None:
    outliers = OutlierDetector()
    for number, one in enumerate((A, B, C)):
        assert outliers.breaker_open_s(TARGETS, Instant(number)) == 0.0
        fail(outliers, one, STREAK, float(number))
    assert open_ones(outliers, 3.0) == ""
    assert outliers.breaker_open_s(TARGETS, Instant(3.0)) == EJECT_S - 3.0, "until the first comes back"
    assert open_ones(outliers, EJECT_S) == "a"
    outliers.attempted(A, Instant(EJECT_S))
    assert open_ones(outliers, EJECT_S) == "", "one request is enough to tell"
    assert open_ones(outliers, EJECT_S + TRIAL_S) == "abc", "who never answers does not keep the next one from trying"
    outliers.succeeded(A, Instant(EJECT_S))
    assert open_ones(outliers, EJECT_S) == "a"


def test_breaker_ignores_refused_connections() -> None:
    outliers = OutlierDetector()
    for _ in range(STREAK):
        outliers.failed(A, Instant(0.0), has_refused=True)
    assert open_ones(outliers, 0.0) == "abc"


@given(st.lists(st.tuples(st.sampled_from([A, B, C]), st.booleans(), st.floats(0, 30)), max_size=100))
def test_more_than_half_of_the_replicas_always_stay_available(story: list[tuple[AllocationId, bool, float]]) -> None:
    outliers, now = OutlierDetector(), 0.0
    for allocation, is_failure, gap in story:
        now += gap
        if is_failure:
            outliers.failed(allocation, Instant(now))
        elif allocation in outliers.failing:
            outliers.succeeded(allocation, Instant(now))
        assert len(outliers.not_ejected(TARGETS, Instant(now))) >= 2


def test_retry_budget_is_a_fifth_of_requests_plus_a_few() -> None:
    budget, retries = RetryBudget(), 0
    while budget.allows(Instant(0.0), 100, retries):
        retries += 1
    assert retries == RetryBudget.EXTRA
    assert budget.allows(Instant(1.0), 200, retries)
    assert not budget.allows(Instant(1.0), 200, retries + 20)
    assert budget.allows(Instant(100.0), 200, retries + 1000), "what was long ago does not count"
