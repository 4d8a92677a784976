"""Lease request authorization and message encoding."""

import pytest

from consensus.state.commands import LeaseRef
from node.workloads.singletons.messages import (
    LeaseGiven,
    LeasesHeld,
    LeaseWanted,
    authorize_peer,
    encode,
    read_request,
    read_response,
)
from orca.errors import ForbiddenError, PeerProtocolError
from orca.model.ids import AllocationId, LeaseEpoch, LeaseName, NodeId
from orca.model.spec.service import SingletonSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World

PEER = NodeId("n-peer")


def placed(*, singleton: bool = True) -> World:
    world = World()
    world.put(make_spec(singleton=SingletonSpec() if singleton else None))
    world.think_all()
    return world


def test_node_that_is_to_run_a_singleton_gets_its_lease_and_no_other_node_does() -> None:
    world = placed()
    (allocation,) = world.copies()
    assert authorize_peer(world.state, allocation.node, LeaseWanted(allocation=allocation.id)) == allocation
    with pytest.raises(ForbiddenError, match=r"n-peer .* not assigned"):
        authorize_peer(world.state, PEER, LeaseWanted(allocation=allocation.id))
    with pytest.raises(ForbiddenError, match=r"c9: .* not assigned"):
        authorize_peer(world.state, allocation.node, LeaseWanted(allocation=AllocationId("c9")))


def test_stopping_replica_gets_no_lease() -> None:
    world = placed()
    (allocation,) = world.copies()
    world.put(make_spec(replicas=0, singleton=SingletonSpec()))
    world.think_all()
    with pytest.raises(ForbiddenError, match="not assigned"):
        authorize_peer(world.state, allocation.node, LeaseWanted(allocation=allocation.id))


def test_non_singleton_needs_no_lease() -> None:
    world = placed(singleton=False)
    (allocation,) = world.copies()
    with pytest.raises(ForbiddenError, match="not a singleton"):
        authorize_peer(world.state, allocation.node, LeaseWanted(allocation=allocation.id))


def test_messages_round_trip_and_invalid_ones_are_rejected() -> None:
    held = LeasesHeld(leases=(LeaseRef(lease=LeaseName("singleton/default/one"), epoch=LeaseEpoch(7)),))
    assert read_request(encode(held), PEER) == held
    given = LeaseGiven(epoch=LeaseEpoch(7))
    assert read_response(encode(given), PEER) == given
    for payload in (b"", b"\xc1", encode(given), encode({"type": "held"})):
        with pytest.raises(PeerProtocolError, match=r"n-peer \(lease request"):
            read_request(payload, PEER)
    with pytest.raises(PeerProtocolError, match=r"n-peer \(lease response"):
        read_response(encode(held), PEER)
