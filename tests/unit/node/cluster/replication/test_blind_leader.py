"""A leader whose own gossip fails gives way, and one that has really lost the others does not."""

from types import SimpleNamespace

import pytest

from consensus.subgroup import ChangeKind, Peer, RaftRole, SubgroupConfig
from node.cluster.replication.voter_policy import BLIND_S, COOLDOWN_S, VoterPolicy


@pytest.fixture
def policy():
    made = VoterPolicy("n1", SubgroupConfig(), 0)
    made.track_leadership(is_leader=True, now=0)
    return made


def relief(policy, now, *, alive=("n1",), responding=("n2", "n3")):
    peers = [
        Peer(node=node, seat=RaftRole.VOTER, is_alive=node in alive, has_caught_up=True, is_witness=node == "n2")
        for node in ("n1", "n2", "n3")
    ]
    progress = [SimpleNamespace(node=node, contact_at=now if node in responding else -60) for node in ("n2", "n3")]
    return policy.relief_of_blind_leader(peers, progress, now)


def test_leader_that_hears_a_quorum_only_through_raft_hands_over_to_a_server(policy):
    assert relief(policy, 0) is None
    change = relief(policy, BLIND_S)
    assert (change.kind, change.node) == (ChangeKind.HAND_OVER, "n3")


@pytest.mark.parametrize("view", [{"responding": ()}, {"alive": ("n1", "n2")}])
def test_leader_stays_if_the_others_are_gone_or_only_a_minority_is_unseen(policy, view):
    assert [relief(policy, now, **view) for now in (0, BLIND_S, 60)] == [None] * 3


def test_leadership_does_not_circle_if_gossip_fails_everywhere(policy):
    relief(policy, 0)
    assert relief(policy, BLIND_S)
    policy.track_leadership(is_leader=False, now=4)
    policy.track_leadership(is_leader=True, now=10)
    assert [relief(policy, now) for now in (11, 60, COOLDOWN_S)] == [None] * 3
    assert relief(policy, 4 + COOLDOWN_S)
