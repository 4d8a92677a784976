"""When a standby's lease takes the place of its response, and how the standby keeps its promise."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from trio.testing import memory_stream_pair

from consensus.state.records.failover import FailoverPhase
from consensus.state.tables.allocations import AllocationTable
from node.app_data.replication.confirmation import Confirmations
from node.app_data.replication.lane import Round
from node.app_data.replication.lease import KEPT_S, LEASE_S, GrantedLease, is_confined_to_owner, may_grant_permit
from node.app_data.replication.messages import Inventory
from node.app_data.replication.shipping import HEARTBEAT_S, RENEW_AFTER_S
from node.mesh.length_prefixed_stream import FrameStream
from orca.model.failover.reports import CopyReport, SnapshotId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from tests.unit.consensus.failover.groups import EPOCH, VERSION, group
from tests.unit.node.app_data.replication.test_patience import HOLD, no_permit
from tests.unit.node.app_data.replication.test_shipping import RECORD, run_round, shipping_of

FIRST = SnapshotId(EPOCH, 1)
WITHOUT_LEASE = Inventory(snapshots=(FIRST,), newest=FIRST)
WITH_LEASE = GrantedLease(0.0).renew(WITHOUT_LEASE, 0.0)


def after_response(inventory=WITH_LEASE, arrives_at=0.0, **changes):
    shipping = shipping_of(**changes)
    run_round(shipping, 1)
    shipping.begin_offer("b", RECORD, 0.0)
    shipping.on_inventory("b", inventory, arrives_at)
    return shipping


def confirms_alone(shipping, now, snapshot=FIRST):
    ticket = shipping.take_ticket(now, may_journal=True, may_use_lease=True)
    assert not shipping.is_confirmed(ticket), "nothing has looked at the data yet"
    shipping.end_round(Round(shipping.begin_round(now), snapshot, 1000), now)
    return shipping.is_confirmed(ticket)


def test_unchanged_data_is_confirmed_without_an_offer():
    shipping = after_response()
    assert confirms_alone(shipping, 0.1)
    assert shipping.next_offer_at("b") == HEARTBEAT_S


def test_lease_never_covers_a_snapshot_that_the_standby_lacks():
    shipping = after_response()
    assert not confirms_alone(shipping, 0.1, SnapshotId(EPOCH, 2))
    assert not confirms_alone(shipping, 0.2, SnapshotId(EPOCH, 2))


def test_lease_counts_from_the_offer_however_late_the_response_is():
    assert not confirms_alone(after_response(arrives_at=LEASE_S), LEASE_S)


@pytest.mark.parametrize(
    "situation",
    [
        pytest.param({"inventory": WITHOUT_LEASE}, id="standby grants none"),
        pytest.param({"synchronous": ("c",)}, id="standby that is not synchronous"),
        pytest.param({"phase": FailoverPhase.STEPPING_DOWN}, id="switchover"),
    ],
)
def test_standby_is_asked_without_a_lease_that_an_election_would_wait_for(situation):
    assert not confirms_alone(after_response(**situation), 0.1)


@pytest.mark.parametrize(
    "event",
    [
        pytest.param(lambda shipping: shipping.take_ticket(0.0, may_journal=True), id="ticket that allows no lease"),
        pytest.param(lambda shipping: shipping.adopt(group(version=VERSION + 1)), id="new version"),
        pytest.param(lambda shipping: shipping.on_failure("b", "it is electing an owner", 0.0), id="rejection"),
    ],
)
def test_standby_is_asked_again_after(event):
    shipping = after_response()
    event(shipping)
    assert not confirms_alone(shipping, 0.1)


def test_lease_is_renewed_while_it_goes_on_confirming():
    shipping = after_response()
    assert confirms_alone(shipping, RENEW_AFTER_S)
    assert shipping.next_offer_at("b") <= RENEW_AFTER_S

    shipping.begin_offer("b", RECORD, RENEW_AFTER_S)
    assert confirms_alone(shipping, RENEW_AFTER_S)
    shipping.on_inventory("b", WITH_LEASE, RENEW_AFTER_S)
    assert shipping.is_confirmed(shipping.latest.tickets)
    assert shipping.next_offer_at("b") > HEARTBEAT_S
    assert confirms_alone(shipping, LEASE_S)


def test_standby_stays_out_of_an_election_after_its_start_and_after_each_response():
    own = CopyReport(group="g1", final=FIRST)
    electing = group(phase=FailoverPhase.ELECTING)
    lease = GrantedLease(0.0)
    assert lease.report(own, electing, LEASE_S).final is None

    lease.renew(WITHOUT_LEASE, 10.0)
    assert lease.report(own, electing, 10.0 + LEASE_S).final is None
    assert lease.report(own, electing, 10.0 + KEPT_S) == own
    assert lease.report(own, electing.revised(successor="b"), 10.0) == own


def state_with(service, node, **changes):
    stopping = Allocation(
        id="1", service=service, revision=1, template="", slot=1, node=node, desired=DesiredStatus.STOPPED
    )
    return SimpleNamespace(
        failover={"shop": group(**changes)},
        allocation_table=AllocationTable({"1": stopping}),
        spec_of=lambda allocation: SimpleNamespace(is_job=allocation.service == "shop/job"),
    )


@pytest.mark.parametrize(("service", "expected"), [("shop/web", False), ("shop/job", True), ("shop2/web", True)])
def test_only_a_replica_of_the_project_on_another_node_rules_a_lease_out(service, expected):
    assert is_confined_to_owner(state_with(service, "c"), HOLD) == expected


@pytest.mark.parametrize(
    ("ingress_state", "owner_state", "expected"),
    [
        (state_with("shop/web", "a"), state_with("shop/web", "a"), True),
        (state_with("shop/web", "c"), state_with("shop/web", "a"), False),
        (state_with("shop/web", "a"), state_with("shop/web", "c"), False),
        (state_with("shop/web", "a"), state_with("shop/web", "c", owner="c", epoch=EPOCH + 1), False),
    ],
)
async def test_ingress_and_owner_must_both_allow_the_lease(nursery, ingress_state, owner_state, expected):
    allowed = []

    async def confirm_here(_hold, _on_progress, *, may_use_lease):
        allowed.append(may_use_lease)

    @asynccontextmanager
    async def connect(_node, _purpose):
        ours, theirs = memory_stream_pair()
        nursery.start_soon(owner.serve, "b", FrameStream(theirs))
        yield FrameStream(ours)

    owner = Confirmations(SimpleNamespace(node="a"), lambda: owner_state, confirm_here, no_permit)
    ingress = Confirmations(SimpleNamespace(node="b", connect=connect), lambda: ingress_state, confirm_here, no_permit)
    await ingress.confirm(HOLD)
    assert allowed == [expected]


@pytest.mark.parametrize(
    ("node", "replica_on", "needs_round"),
    [("a", "a", False), ("b", "a", False), ("b", "c", True)],
    ids=["on the owner", "on another node", "on a node that knows of a replica elsewhere"],
)
async def test_permit_of_the_owner_takes_the_place_of_a_round(nursery, node, replica_on, needs_round):
    rounds = []

    async def confirm_here(hold, _on_progress, **_options):
        rounds.append(hold)

    @asynccontextmanager
    async def connect(_node, _purpose):
        ours, theirs = memory_stream_pair()
        nursery.start_soon(owner.serve, "b", FrameStream(theirs))
        yield FrameStream(ours)

    owner = Confirmations(SimpleNamespace(node="a"), lambda: state_with("shop/web", "a"), confirm_here, HOLD.__eq__)
    mesh = SimpleNamespace(node="b", connect=connect)
    other = Confirmations(mesh, lambda: state_with("shop/web", replica_on), confirm_here, no_permit)
    await (owner if node == "a" else other).confirm(HOLD)
    assert bool(rounds) == needs_round


@pytest.mark.parametrize(
    ("adopted", "in_state", "expected"),
    [
        pytest.param({}, {}, True, id="serving"),
        pytest.param({}, {"version": VERSION + 1}, False, id="version that has yet to be adopted"),
        pytest.param({"version": VERSION + 1}, {}, False, id="state that is behind"),
        pytest.param({}, {"phase": FailoverPhase.STEPPING_DOWN}, False, id="switchover in the state"),
        pytest.param({"phase": FailoverPhase.STEPPING_DOWN}, {}, False, id="switchover in the record"),
        pytest.param({"epoch": EPOCH + 1}, {"epoch": EPOCH + 1}, False, id="later epoch of the same node"),
        pytest.param({"id": "g2"}, {"id": "g2"}, False, id="another group"),
    ],
)
def test_permit_needs_a_serving_group_on_which_the_owner_and_the_state_agree(adopted, in_state, expected):
    assert may_grant_permit(HOLD, group(**adopted), group(**in_state)) == expected
