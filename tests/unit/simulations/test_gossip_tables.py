"""Small versions of the gossip experiments: Lifeguard, the `orca` profile, and dissemination time."""

import math

import pytest

from gossip.swim import LAN, ORCA, PROFILES
from simulations.gossip_cluster import large_cluster_experiment, lifeguard_experiment, profile_comparison
from simulations.gossip_cluster.lifeguard_experiment import CONFIGURATIONS, LIFEGUARD, SWIM
from simulations.gossip_cluster.sampled_spread_model import Detection, Spread
from simulations.gossip_cluster.stall_experiment import Outcome, Setting, percentile, repeat
from simulations.world import World


def deaf(name: str) -> Outcome:
    setting = Setting(
        swim=CONFIGURATIONS[name],
        members=16,
        stalling=4,
        stall_s=8.0,
        work_s=0.064,
        crashes=1,
        crash_every_s=40.0,
        rest_s=20.0,
        has_facts=False,
        blocks_messages=True,
        notices_stalls=False,
    )
    return repeat(setting, [2])


@pytest.mark.long
def test_lifeguard_has_a_fraction_of_the_false_positives_of_swim() -> None:
    swim, whole = deaf("SWIM"), deaf("Lifeguard (all)")
    assert swim.false_positives > 50
    assert whole.false_positives * 3 < swim.false_positives
    assert whole.healthy * 20 < swim.healthy
    assert whole.missed == swim.missed == 0


def test_parts_of_lifeguard_can_be_switched_off_one_by_one() -> None:
    assert (SWIM.awareness_max, SWIM.suspicion_max_multiplier, SWIM.has_buddy_system) == (1, 1.0, False)
    for name, config in CONFIGURATIONS.items():
        changed = {field for field in config.__struct_fields__ if getattr(config, field) != getattr(SWIM, field)}
        expected = {
            "SWIM": set[str](),
            "+ LHA-Probe": {"awareness_max"},
            "+ LHA-Suspicion": {"suspicion_max_multiplier", "confirmations_max"},
            "+ Buddy System": {"has_buddy_system"},
        }.get(name, {"awareness_max", "suspicion_max_multiplier", "confirmations_max", "has_buddy_system"})
        assert changed == expected, name
    assert LIFEGUARD.awareness_max == 8


def test_orca_profile_halves_lan_detection_time_for_at_most_50_percent_more_bytes() -> None:
    lan, orca = (
        repeat(profile_comparison.make_setting(PROFILES[name], members=10, trouble="none"), [1])
        for name in ("lan", "orca")
    )
    assert percentile(orca.first_s, 0.5) * 2 <= percentile(lan.first_s, 0.5)
    assert percentile(orca.last_s, 0.5) * 2 <= percentile(lan.last_s, 0.5)
    assert orca.bytes_per_s <= 1.5 * lan.bytes_per_s
    assert orca.false_positives == lan.false_positives == 0


def test_violated_guarantee_is_reported() -> None:
    good = Outcome(first_s=[1.0], last_s=[1.0], bytes=100, member_s=1.0)
    slow = Outcome(first_s=[1.0], last_s=[1.5], bytes=100, member_s=1.0)
    found = {("lan", trouble): slow for trouble in profile_comparison.STALL_TYPES}
    found |= {("orca", trouble): good for trouble in profile_comparison.STALL_TYPES}
    assert all("last detection" in promise for promise in profile_comparison.missed_goals(found))
    assert len(profile_comparison.missed_goals(found)) == len(profile_comparison.STALL_TYPES)


def test_ten_thousand_members_have_a_change_within_twice_the_epidemic_limit() -> None:
    spread = Spread(10_000, ORCA, World(1).random_stream("spread"))
    assert 0 < spread.run() <= 2 * large_cluster_experiment.limit_s(ORCA, 10_000)
    assert len(spread.learned_s) == 10_000


@pytest.mark.long
def test_sampled_model_agrees_with_whole_members() -> None:
    whole = large_cluster_experiment.FullSimulation(ORCA, 24, 1).run(changes=5, crashes=3)
    sampled = large_cluster_experiment.sample(ORCA, 24, range(20))
    assert large_cluster_experiment.differences(ORCA, whole, sampled) == []
    assert (
        large_cluster_experiment.differences(
            ORCA, whole, large_cluster_experiment.Times(spread_s=[9.0], first_s=[9.0], last_s=[9.0])
        )
        != []
    )


def test_crash_takes_longer_to_be_found_in_a_larger_cluster_as_the_suspicion_does() -> None:
    last_s = [Detection(members, ORCA, World(1).random_stream("detection")).run() for members in (50, 2000)]
    assert last_s[0] < last_s[1] < 15


def test_losing_packets_slows_a_change_and_does_not_stop_it() -> None:
    clean, lossy = (Spread(500, LAN, World(2).random_stream("spread"), loss).run() for loss in (0.0, 0.5))
    assert clean < lossy < 200


def test_each_lifeguard_component_is_listed_with_its_paper_result() -> None:
    assert lifeguard_experiment.PUBLISHED.keys() == CONFIGURATIONS.keys()
    assert lifeguard_experiment.percent(25, 100) == 25.0
    assert math.isnan(lifeguard_experiment.percent(0, 0)), "of none there is no share"
