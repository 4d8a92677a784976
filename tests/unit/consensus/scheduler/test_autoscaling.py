"""Autoscaling responds to load in time, stays within its limits and does not flap."""

import itertools
import math
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.scheduler.autoscaling import DOWN_S, TOLERANCE, UP_S, Load, Scaler
from orca.model.ids import ServiceId
from orca.model.spec.scaling import ScaleSpec
from orca.model.units import Instant

WEB = ServiceId("default/web")
SCALE = ScaleSpec(copies_min=2, copies_max=20, cpu_percent=70)
LOOK_S = 15.0


class Service:
    """Replicas that start instantly and share the load."""

    def __init__(self, replicas: int = 2, scale: ScaleSpec = SCALE) -> None:
        self.scaler, self.scale = Scaler(), scale
        self.now = Instant(0.0)
        self.replicas = replicas
        self.seen = [replicas]

    def look(self, *totals: float, measured: int | None = None) -> int:
        """Take one sample for each of `totals`, which are loads in units of one replica at its target."""
        for total in totals:
            self.now = Instant(self.now + LOOK_S)
            known = self.replicas if measured is None else measured
            loads = [Load(what="cpu", total=total, measured=known)]
            self.replicas = self.scaler.step(WEB, self.scale, self.replicas, loads, self.now).replicas
            self.seen.append(self.replicas)
        return self.replicas

    @property
    def turns(self) -> int:
        """How often it grew after it had shrunk, or the other way round."""
        steps = [late - early for early, late in itertools.pairwise(self.seen) if late != early]
        return sum((late > 0) != (early > 0) for early, late in itertools.pairwise(steps))


def test_scales_up_within_a_minute_and_down_after_the_cooldown() -> None:
    web = Service()
    assert web.look(5.2, 5.2) == 2, "one look is no trend"
    assert web.look(5.2, 5.2) == 6
    assert web.look(*[2.0] * int(DOWN_S / LOOK_S - 1)) == 6
    assert web.look(*[2.0] * 4) == 3, "half of them at most at once"


def test_single_sample_spike_changes_nothing() -> None:
    web = Service(4)
    assert web.look(4, 4, 4, 15, 4, 4, 4) == 4


def test_manual_scale_holds_for_the_cooldown_unless_load_rises() -> None:
    web = Service(3)
    web.look(*[3.0] * 5)
    web.replicas = 8
    assert web.look(*[3.0] * int(DOWN_S / LOOK_S)) == 8
    assert web.look(*[3.0] * 40) == 3
    web.replicas = 8
    assert web.look(*[12.0] * int(UP_S / LOOK_S + 1)) == 12


def test_starting_replicas_and_unresponsive_nodes_are_ignored() -> None:
    web = Service(6)
    assert web.look(*[1.0] * 60, measured=1) == 6, "one is as busy as it should be, of five nobody knows"
    assert web.look(*[0.0] * 60, measured=0) == 6
    assert web.look(*[6.5] * 10, measured=6) == 6


@given(
    st.lists(st.floats(0, 500), min_size=1, max_size=120),
    st.integers(1, 10),
    st.integers(0, 30),
    st.integers(0, 60),
)
def test_scaling_stays_within_its_range_and_step_size(
    totals: list[float], least: int, more: int, measured: int
) -> None:
    web = Service(least, ScaleSpec(copies_min=least, copies_max=least + more, cpu_percent=70))
    web.look(*totals, measured=measured)
    assert all(least <= one <= least + more for one in web.seen)
    for early, late in zip(web.seen, web.seen[1:], strict=False):
        assert max(least, early // 2) <= late <= max(2 * early, early + 4)


@pytest.mark.parametrize("noise", [0.0, 0.05, 0.1, 0.2, 0.3, 0.4])
def test_noisy_load_does_not_flap_and_ends_with_enough_replicas(noise: float) -> None:
    """Hours of loads that jitter, always the same ones: one of a thousand has three turns, and a rare one more."""
    rng = random.Random(1)
    for load in (quarters / 4 for quarters in range(4, 73)):
        web = Service()
        web.look(*(load * (1 + noise * rng.uniform(-1, 1)) for _ in range(240)))
        assert web.turns <= 3, load
        assert web.replicas * (1 + TOLERANCE) >= load * (1 - noise)
        assert web.replicas <= max(2, math.ceil(load * (1 + noise)) + 1)
