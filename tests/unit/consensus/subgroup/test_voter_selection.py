"""Voter selection, and the membership changes that reach the selected set."""

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.subgroup import Change, ChangeKind, Peer, RaftRole, SubgroupConfig, next_change, target_size
from orca.model.ids import NodeId
from tests.support.example_counts import examples

CONFIG = SubgroupConfig()
HOUR = 3600.0


def peer(name: str, seat: RaftRole = RaftRole.NONE, *, alive_for_s: float = HOUR, **rest: object) -> Peer:
    return msgspec.convert(
        {"node": name, "seat": seat.value, "alive_for_s": alive_for_s, "has_caught_up": True, **rest}, Peer
    )


def dead(name: str, seat: RaftRole, for_s: float) -> Peer:
    return peer(name, seat, alive_for_s=0.0, is_alive=False, dead_for_s=for_s)


def settle(peers: list[Peer], leader: str, config: SubgroupConfig = CONFIG, *, steps_max: int = 60) -> list[Change]:
    """Make every change that is asked for, on `peers` in place, until none is."""
    made: list[Change] = []
    while (change := next_change(peers, NodeId(leader), config)) is not None:
        made.append(change)
        assert len(made) <= steps_max, f"the group never comes to rest: {made[-6:]}"
        place = next(index for index, one in enumerate(peers) if one.node == change.node)
        if change.kind is ChangeKind.HAND_OVER:
            assert peers[place].seat is RaftRole.VOTER, "only a voter can lead"
            assert peers[place].is_alive, "leadership went to a dead voter"
            leader = change.node
            continue
        seat = {
            ChangeKind.ADD_LEARNER: RaftRole.LEARNER,
            ChangeKind.PROMOTE: RaftRole.VOTER,
            ChangeKind.REMOVE: RaftRole.NONE,
        }
        peers[place] = msgspec.structs.replace(peers[place], seat=seat[change.kind])
        voters = [one for one in peers if one.seat is RaftRole.VOTER]
        alive = [one for one in voters if one.is_alive]
        assert len(alive) * 2 > len(voters), f"{change} left {len(alive)} of {len(voters)} voters alive"
    return made


def voters(peers: list[Peer]) -> list[str]:
    return [str(one.node) for one in peers if one.seat is RaftRole.VOTER]


@pytest.mark.parametrize(
    ("nodes", "size"), [(0, 1), (1, 1), (2, 1), (3, 3), (6, 3), (7, 5), (24, 5), (25, 7), (500, 7)]
)
def test_voter_count_follows_cluster_size(nodes: int, size: int) -> None:
    assert target_size(nodes) == size


def test_voter_count_is_capped_by_node_count() -> None:
    assert target_size(4, wanted=5) == 3
    assert target_size(2, wanted=3) == 1


@pytest.mark.parametrize("wanted", [0, 2, 9, -1])
def test_even_or_absurd_size_is_rejected(wanted: int) -> None:
    with pytest.raises(ValueError, match="odd number from 1 to 7"):
        SubgroupConfig(wanted=wanted)


def test_third_node_makes_a_group_of_three_and_both_learners_come_first() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b"), peer("c")]
    kinds = [(change.kind, change.node) for change in settle(peers, "a")]
    assert kinds == [
        (ChangeKind.ADD_LEARNER, "b"),
        (ChangeKind.ADD_LEARNER, "c"),
        (ChangeKind.PROMOTE, "b"),
        (ChangeKind.PROMOTE, "c"),
    ]


def test_learner_that_waits_alone_too_long_is_promoted_alone() -> None:
    peers = [
        peer("a", RaftRole.VOTER),
        peer("b", RaftRole.LEARNER, learner_for_s=31.0),
        peer("c", RaftRole.LEARNER, has_caught_up=False),
    ]
    change = next_change(peers, NodeId("a"), CONFIG)
    assert change is not None
    assert (change.kind, change.node) == (ChangeKind.PROMOTE, "b")


def test_briefly_dead_voter_stays_a_voter() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), dead("c", RaftRole.VOTER, 59.0), peer("d")]
    assert next_change(peers, NodeId("a"), CONFIG) is None


def test_dead_voter_is_replaced_by_a_learner_first_and_removed_last() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), dead("c", RaftRole.VOTER, 61.0), peer("d")]
    made = settle(peers, "a")
    assert [(change.kind, change.node) for change in made] == [
        (ChangeKind.ADD_LEARNER, "d"),
        (ChangeKind.PROMOTE, "d"),
        (ChangeKind.REMOVE, "c"),
    ]
    assert "dead" in made[0].reason
    assert voters(peers) == ["a", "b", "d"]


def test_dead_voter_stays_when_there_is_no_replacement() -> None:
    """Three of which one is dead need two; a group of two would need two as well, and know less."""
    peers = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), dead("c", RaftRole.VOTER, 10 * HOUR)]
    assert next_change(peers, NodeId("a"), CONFIG) is None


def test_dead_voters_are_removed_unreplaced_if_that_improves_fault_tolerance() -> None:
    """Three that live are all needed among five, and two of them are enough among three."""
    living = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), peer("c", RaftRole.VOTER)]
    peers = [
        *living,
        *(dead(name, RaftRole.VOTER, HOUR) for name in "de"),
        *(dead(name, RaftRole.NONE, HOUR) for name in "fg"),
    ]
    settle(peers, "a")
    assert voters(peers) == ["a", "b", "c"]
    peers += [peer("h"), peer("i")]
    settle(peers, "a")
    assert voters(peers) == ["a", "b", "c", "h", "i"], "free voter seats go to any new node"


def test_voter_can_leave_even_if_only_dead_nodes_remain() -> None:
    """They count for the size of the group as long as nobody has taken them out of the cluster."""
    gone = [dead(name, RaftRole.NONE, HOUR) for name in "de"]
    peers = [
        peer("a", RaftRole.VOTER, is_leaving=True),
        peer("b", RaftRole.VOTER),
        dead("c", RaftRole.VOTER, HOUR),
        *gone,
    ]
    kinds = [(change.kind, change.node) for change in settle(peers, "a")]
    assert kinds == [(ChangeKind.REMOVE, "c"), (ChangeKind.HAND_OVER, "b"), (ChangeKind.REMOVE, "a")]


def test_replacement_learner_is_removed_when_the_voter_returns_in_time() -> None:
    peers = [
        peer("a", RaftRole.VOTER),
        peer("b", RaftRole.VOTER),
        peer("c", RaftRole.VOTER),
        peer("d", RaftRole.LEARNER),
    ]
    change = next_change(peers, NodeId("a"), CONFIG)
    assert change is not None
    assert (change.kind, change.node) == (ChangeKind.REMOVE, "d")


def test_leaving_leader_is_replaced_transfers_leadership_and_is_removed() -> None:
    peers = [
        peer("a", RaftRole.VOTER, is_leaving=True),
        peer("b", RaftRole.VOTER),
        peer("c", RaftRole.VOTER),
        peer("d"),
    ]
    kinds = [(change.kind, change.node) for change in settle(peers, "a")]
    assert kinds == [
        (ChangeKind.ADD_LEARNER, "d"),
        (ChangeKind.PROMOTE, "d"),
        (ChangeKind.HAND_OVER, "b"),
        (ChangeKind.REMOVE, "a"),
    ]


def test_leadership_goes_to_the_most_up_to_date_voter() -> None:
    peers = [
        peer("a", RaftRole.VOTER, is_leaving=True),
        peer("b", RaftRole.VOTER, lag=900),
        peer("c", RaftRole.VOTER, lag=3),
        peer("d", RaftRole.VOTER, lag=5),
    ]
    change = next_change(peers, NodeId("a"), CONFIG)
    assert change is not None
    assert (change.kind, change.node) == (ChangeKind.HAND_OVER, "c")


def test_two_nodes_that_remain_of_three_are_led_by_one_voter() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), peer("c", RaftRole.VOTER, is_leaving=True)]
    settle(peers, "a")
    assert voters(peers) == ["a"]


def test_zones_come_before_age_and_age_before_load() -> None:
    peers = [
        peer("a", RaftRole.VOTER, zone="x"),
        peer("b", zone="x", alive_for_s=100 * HOUR),
        peer("c", zone="y", alive_for_s=60.0, load=0.9),
        peer("d", zone="z", alive_for_s=60.0, load=0.1),
        peer("e", zone="z", alive_for_s=61.0, load=0.9),
    ]
    settle(peers, "a")
    assert voters(peers) == ["a", "c", "d"]


def test_crowded_zone_gives_a_voter_to_an_empty_one_once_stable() -> None:
    peers = [
        peer("a", RaftRole.VOTER, zone="x"),
        peer("b", RaftRole.VOTER, zone="x"),
        peer("c", RaftRole.VOTER, zone="y"),
        peer("d", zone="z"),
    ]
    young = [msgspec.structs.replace(one, alive_for_s=30.0) for one in peers]
    assert next_change(young, NodeId("a"), CONFIG) is None
    settle(peers, "a")
    assert voters(peers) == ["a", "c", "d"]


def test_nothing_changes_when_only_the_leader_is_alive() -> None:
    peers = [
        peer("a", RaftRole.VOTER),
        dead("b", RaftRole.VOTER, HOUR),
        dead("c", RaftRole.VOTER, HOUR),
        peer("d"),
        peer("e"),
    ]
    change = next_change(peers, NodeId("a"), CONFIG)
    assert change is None or change.kind is ChangeKind.ADD_LEARNER


_peers = st.lists(
    st.builds(
        Peer,
        node=st.sampled_from([NodeId(f"n{index:02}") for index in range(30)]),
        zone=st.sampled_from(["", "x", "y", "z"]),
        seat=st.sampled_from(list(RaftRole)),
        is_alive=st.booleans(),
        alive_for_s=st.floats(0, 1e6),
        dead_for_s=st.floats(0, 200),
        load=st.floats(0, 1),
        lag=st.none() | st.integers(0, 10**6),
        has_caught_up=st.just(True),
        is_leaving=st.booleans(),
    ),
    min_size=1,
    max_size=30,
    unique_by=lambda one: one.node,
)


@settings(max_examples=examples(300), deadline=None)
@given(peers=_peers, wanted=st.sampled_from([None, 1, 3, 5, 7]))
def test_any_group_converges_to_a_valid_voter_set(peers: list[Peer], wanted: int | None) -> None:
    """Every step keeps a quorum alive (asserted on the way), and the end needs no further step."""
    leader = msgspec.structs.replace(peers[0], seat=RaftRole.VOTER, is_alive=True, dead_for_s=0.0)
    peers = [leader, *peers[1:]]
    group = [one for one in peers if one.seat is RaftRole.VOTER]
    if sum(one.is_alive for one in group) * 2 <= len(group):
        return  # such a leader could commit nothing
    config = SubgroupConfig(wanted=wanted)
    settle(peers, leader.node, config)
    size = target_size(sum(not one.is_leaving for one in peers), wanted)
    idle = [one for one in peers if one.seat is RaftRole.NONE and one.is_alive and not one.is_leaving]
    good = [
        one
        for one in peers
        if one.seat is RaftRole.VOTER and not one.is_leaving and (one.is_alive or one.dead_for_s < 60)
    ]
    assert len(good) >= size or not idle, f"{len(good)} lasting voters of {size}, and {idle} could serve"


@settings(max_examples=100, deadline=None)
@given(peers=_peers, order=st.randoms())
def test_choice_does_not_depend_on_the_order_of_the_peers(peers: list[Peer], order: object) -> None:
    leader = peers[0].node
    shuffled = sorted(peers, key=lambda _one: order.random())  # type: ignore[attr-defined]
    assert next_change(peers, leader, CONFIG) == next_change(shuffled, leader, CONFIG)


def test_workers_never_vote_or_increase_the_voter_count() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b"), *(peer(f"w{number}", may_vote=False) for number in range(5))]
    assert settle(peers, "a") == [], "two members and any number of workers have one voter"
    peers.append(peer("c"))
    settle(peers, "a")
    assert voters(peers) == ["a", "b", "c"]


def test_dead_voter_is_not_replaced_by_a_worker() -> None:
    peers = [
        peer("a", RaftRole.VOTER),
        peer("b", RaftRole.VOTER),
        dead("c", RaftRole.VOTER, HOUR),
        peer("w", may_vote=False),
    ]
    settle(peers, "a")
    assert "w" not in voters(peers)
    peers.append(peer("d"))
    settle(peers, "a")
    assert voters(peers) == ["a", "b", "d"]


def test_voting_worker_is_replaced_by_a_member() -> None:
    peers = [peer("a", RaftRole.VOTER), peer("b", RaftRole.VOTER), peer("c", RaftRole.VOTER, may_vote=False), peer("d")]
    made = settle(peers, "a")
    assert voters(peers) == ["a", "b", "d"]
    assert made[-1].reason == "it is a worker, which does not vote"


def test_leading_worker_transfers_leadership_before_demotion() -> None:
    peers = [peer("a", RaftRole.VOTER, may_vote=False), peer("b", RaftRole.VOTER), peer("c", RaftRole.VOTER), peer("d")]
    made = settle(peers, "a")
    assert voters(peers) == ["b", "c", "d"]
    assert [one.kind for one in made][-2:] == [ChangeKind.HAND_OVER, ChangeKind.REMOVE]


@pytest.mark.parametrize("trouble", [{"is_alive": False}, {"has_caught_up": False}, {"may_lead": False}])
def test_witness_hands_the_leadership_only_to_a_server_that_can_take_it(trouble):
    witness = peer("w", RaftRole.VOTER, is_witness=True)
    unable = [peer(name, RaftRole.VOTER, **trouble) for name in "ab"]
    assert settle([*unable, witness], "w") == []

    (change,) = settle([unable[0], peer("b", RaftRole.VOTER), witness], "w")
    assert (change.kind, change.node) == (ChangeKind.HAND_OVER, "b")


def test_last_voter_is_the_server_and_not_the_witness():
    peers = [peer("a", RaftRole.VOTER), peer("w", RaftRole.VOTER, is_witness=True)]
    settle(peers, "w")
    assert [voter.node for voter in peers if voter.seat is RaftRole.VOTER] == ["a"]


def test_witness_leads_while_the_servers_cannot_reach_each_other():
    peers = [
        peer("a", RaftRole.VOTER, may_lead=False, is_cut_off=True),
        peer("b", RaftRole.VOTER, may_lead=False),
        peer("w", RaftRole.VOTER, is_witness=True),
    ]
    assert [(change.kind, change.node) for change in settle(peers, "a")] == [(ChangeKind.HAND_OVER, "w")]
