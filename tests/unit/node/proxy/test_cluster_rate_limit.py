"""Cluster-wide rate limits on a virtual clock, with each node's view of the others two seconds old."""

import pytest

from node.proxy.access.cluster_rate_limit import KEYS_MAX, REPORTED_KEYS_MAX, SPAN_S, ClusterRates, key_hash
from node.proxy.access.rate_limit import RateLimiter
from orca.model.ids import NodeId
from orca.model.spec.route_rules import RateSpec

KEY = ("default/web", "203.0.113.7")
STEP_S = 0.01


class Cluster:
    """Nodes with a limit each, asked for `KEY` as often as `wanted` says, in requests a second."""

    def __init__(self, *wanted: float) -> None:
        self.wanted = list(wanted)
        self.demands = [ClusterRates() for _ in wanted]
        self.limiters = [RateLimiter(demand=one) for one in self.demands]
        self.owed = [0.0] * len(wanted)
        self.steps = self.told = 0

    def run(self, seconds: float, rate: RateSpec) -> list[float]:
        """How many requests a second each node has let in."""
        admitted = [0] * len(self.wanted)
        for _ in range(round(seconds / STEP_S)):
            self.steps += 1
            now = self.steps * STEP_S
            for place, limiter in enumerate(self.limiters):
                self.owed[place] += self.wanted[place] * STEP_S
                while self.owed[place] >= 1:
                    self.owed[place] -= 1
                    admitted[place] += not limiter.take(KEY, rate, now)
            if self.steps % round(SPAN_S / STEP_S) == 0:
                self.turn()
        return [count / seconds for count in admitted]

    def turn(self) -> None:
        reports = [one.end_span(len(self.demands)) for one in self.demands]
        self.told += sum(map(bool, reports))
        for place, report in enumerate(reports):
            for other, demand in enumerate(self.demands):
                if other != place:
                    demand.update_peer(NodeId(str(place)), report)


@pytest.mark.parametrize("wanted", [(100.0, 100.0, 100.0), (200.0, 20.0, 5.0), (15.0, 15.0, 0.0), (40.0,) * 10])
def test_nodes_together_allow_the_limit(wanted: tuple[float, ...]) -> None:
    cluster, rate = Cluster(*wanted), RateSpec(requests=20, burst=5)
    cluster.run(10, rate)
    assert sum(cluster.run(60, rate)) == pytest.approx(20, rel=0.25)


def test_client_within_the_limit_is_not_throttled_on_any_node() -> None:
    cluster, rate = Cluster(9.0, 4.0, 4.0), RateSpec(requests=20)
    assert cluster.run(60, rate) == pytest.approx([9, 4, 4], abs=0.1)


def test_low_or_finished_demand_is_not_published() -> None:
    cluster, rate = Cluster(5.0, 5.0, 5.0), RateSpec(requests=20)
    cluster.run(20, rate)
    assert cluster.told == 0
    cluster.wanted = [100.0] * 3
    cluster.run(20, rate)
    assert cluster.told > 0
    cluster.wanted = [0.0] * 3
    cluster.run(30, rate)
    cluster.told = 0
    cluster.run(4, rate)
    assert cluster.told == 0
    assert all(one.is_quiet and not one.shares for one in cluster.demands)


def test_share_of_a_lost_node_goes_to_the_others() -> None:
    cluster, rate = Cluster(100.0, 100.0), RateSpec(requests=20, burst=1)
    cluster.run(20, rate)
    assert cluster.demands[0].shares[KEY] == pytest.approx(0.5, abs=0.05)
    cluster.demands[0].update_peer(NodeId("1"), {})
    cluster.demands[0].end_span(1)
    assert not cluster.demands[0].shares


def test_flood_elsewhere_leaves_a_node_its_share_and_no_leftover_state() -> None:
    cluster, rate = Cluster(5.0, 20_000.0), RateSpec(requests=10)
    cluster.run(6, rate)
    assert cluster.run(10, rate)[0] == pytest.approx(10 / 3, rel=0.2)
    cluster.wanted[1] = 0.0
    cluster.run(12, rate)
    assert cluster.run(10, rate)[0] == pytest.approx(5, rel=0.1)


def test_debt_from_a_small_share_does_not_carry_over_to_the_full_limit() -> None:
    demand, rate = ClusterRates(), RateSpec(requests=10)
    limiter = RateLimiter(demand=demand)
    demand.shares = {KEY: 1e-5}
    assert limiter.take(KEY, rate, 0.0) == 0
    assert limiter.take(KEY, rate, 0.0) > 1000
    demand.shares = {}
    assert limiter.early_s(KEY, rate, 0.0) <= 0.1 + 1e-9


def test_tracked_and_published_demand_is_bounded() -> None:
    demand = ClusterRates()
    for number in range(2 * KEYS_MAX):
        demand.count(("web", str(number)), 0.1)
    assert len(demand.end_span(3)) == REPORTED_KEYS_MAX
    demand.update_peer(NodeId("b"), dict.fromkeys(range(2 * REPORTED_KEYS_MAX), 1) | {key_hash(("web", "0")): 100})
    demand.end_span(3)
    assert not demand.shares, "who tells more than anybody may is heard out no further"
