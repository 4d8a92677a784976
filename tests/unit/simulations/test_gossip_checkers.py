"""Each gossip checker detects its own violation and nothing else."""

from gossip.machine import config_of
from gossip.serf import EventRequested, UserEventReceived
from gossip.swim import ORCA
from simulations.checkers.failure_detection import Completeness, detection_bound_s
from simulations.checkers.false_death_reports import Accuracy
from simulations.checkers.gossip_base import GroupChecker, GroupCheckerSet
from simulations.checkers.gossip_convergence import Convergence
from simulations.checkers.gossip_memory_bounds import Memory
from simulations.checkers.gossip_traffic import Traffic, quiet_packets_per_s
from simulations.checkers.user_events import Events
from simulations.gossip_cluster.group import Group
from simulations.world import World


def formed(count: int = 4, seed: int = 1) -> Group:
    group = Group(World(seed), config_of(ORCA))
    group.form(count)
    group.run(10)
    assert group.disagreement() == ""
    return group


def judged(group: Group, *checkers: GroupChecker) -> GroupCheckerSet:
    return GroupCheckerSet(group, checkers)


def test_only_an_undetected_crash_is_reported() -> None:
    group = formed()
    completeness = Completeness(group)
    judge = judged(group, completeness)
    victim = group.members["n2"]
    victim.crash()
    completeness.watch(victim)
    group.run(0.2)
    completeness.require()
    assert [violation.checker for violation in judge.violations] == ["completeness"]
    judge.violations.clear()
    completeness.watch(victim)
    group.run(detection_bound_s(ORCA, 4))
    completeness.require()
    assert judge.violations == []
    assert completeness.found_s["n2"].keys() == {"n1", "n3", "n4"}


def test_false_deaths_count_live_members_and_violations_only_healthy_ones() -> None:
    group = formed()
    accuracy = Accuracy(group, is_strict=True)
    judge = judged(group, accuracy)
    group.members["n2"].pause(20)
    group.run(15)
    assert accuracy.false_positives == 3, "each of the others believes it"
    assert accuracy.healthy == 0
    assert judge.violations == []
    assert accuracy.member_hours > 0


def test_healthy_member_that_is_cut_off_is_a_false_positive_of_healthy_members() -> None:
    group = formed()
    accuracy = Accuracy(group, is_strict=True)
    judge = judged(group, accuracy)
    group.run(20)
    group.partition([group.members["n2"]])
    group.run(10)
    assert accuracy.healthy >= 3
    assert judge.violations[0].checker == "accuracy"


def test_partitioned_members_disagree_until_the_network_heals() -> None:
    group = formed()
    convergence = Convergence(group)
    judge = judged(group, convergence)
    ways = group.partition([group.members["n1"], group.members["n2"]])
    group.run(10)
    assert not convergence.require("nothing", within_s=5)
    assert "] dead and" in judge.violations[0].detail
    judge.violations.clear()
    group.restore(ways)
    assert convergence.require("the repair")
    assert judge.violations == []


def test_agreement_is_about_tags_and_facts_too() -> None:
    from gossip.facts import FactWritten

    group = formed()
    group.members["n1"].submit(FactWritten(key="load", value=b"1"))
    assert "other facts of n1" in group.disagreement()
    assert group.disagreement(with_facts=False) == ""
    group.run(3)
    group.members["n3"].retag({"orca": "sim", "zone": "b"})
    assert "has tags" in group.disagreement()
    group.run(3)
    assert group.disagreement() == ""


def test_traffic_check_passes_idle_members_and_detects_a_storm() -> None:
    group = formed()
    traffic = Traffic(group)
    judge = judged(group, traffic)
    group.run(20)
    traffic.require_idle(20)
    assert judge.violations == []
    assert 0 < traffic.quiet_packets_per_s < quiet_packets_per_s(group.config)
    group.members["n1"].counts.packets += 5_000
    group.run(11)
    assert "packets/s for 10 s" in judge.violations[0].detail


def test_table_with_more_in_it_than_there_are_nodes_is_reported() -> None:
    group = formed()
    judge = judged(group, Memory(group))
    group.run(10)
    assert judge.violations == []
    del group.members["n4"]
    group.run(2)
    assert {violation.checker for violation in judge.violations} == {"memory"}


def test_missed_event_is_reported_unless_too_early_or_after_a_restart() -> None:
    group = formed()
    events = Events(group)
    judge = judged(group, events)
    group.members["n1"].submit(EventRequested(name="all"))
    group.run(5)
    group.members["n2"].crash()
    group.members["n1"].submit(EventRequested(name="while-n2-is-away"))
    group.run(5)
    group.members["n2"].start((group.members["n1"].address,))
    group.run(5)
    events.require()
    assert judge.violations == []
    lone = UserEventReceived(ltime=9, name="lone", payload=b"", is_coalescable=False)
    events.on_event(group.members["n3"], lone)
    assert events.missing() == f"n1 never received lone of time 9, sent at {group.world.now:.1f} s"
    events.on_event(group.members["n3"], lone)
    assert [violation.detail for violation in judge.violations] == ["n3 received lone of time 9 twice in incarnation 1"]
