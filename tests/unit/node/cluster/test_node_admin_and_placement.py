"""Node operations: labels, cordons, drains and placement explanations."""

from typing import Any

import msgspec
import pytest

from consensus.state.commands import AcquireLease, LeaseRef, ReleaseLeases
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import ServiceId, singleton_lease
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.placement import CordonRequest, DrainRequest, LabelRequest, UndrainRequest
from orca.model.nodes.rebalancing import RebalanceRequest, Rebalancing
from orca.model.spec.service import MountSpec, PlacementSpec, Resources, SingletonSpec
from orca.model.units import MilliCpu, WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted
from tests.unit.consensus.scheduler.rollouts import PROBED

ANN = Author(actor="ann", origin="local")
WEB = ServiceId("default/web")


def serving(**fields: Any) -> Admitted:
    world = Admitted()
    world.put(make_spec(**{"replicas": 2, **PROBED, **fields}))
    world.settle()
    return world


async def test_drain_shows_remaining_replicas_and_blockers_until_done() -> None:
    world = serving()
    reply = await world.node_admin.drain("b", DrainRequest(reason="new disk", deadline_s=60), by=ANN)
    assert reply.availability is NodeAvailability.DRAINING
    assert (reply.by, reply.reason, reply.deadline_at_ms) == ("ann", "new disk", world.at_ms + 60_000)
    (left,) = reply.left
    assert left.reason == "must move because the node is draining: waiting for its turn"
    world.think_all()
    (left,) = world.node_admin.describe("b").left
    assert left.reason.endswith("waiting for its replacement on a to become healthy")
    world.settle()
    assert world.node_admin.describe("n-b").left == ()
    reply = await world.node_admin.undrain("b", UndrainRequest(), by=ANN)
    assert (reply.availability, reply.by) == (NodeAvailability.ACTIVE, "")


async def test_drain_plan_says_what_moves_and_is_rejected_once_it_cannot() -> None:
    world = serving()
    plan = await world.node_admin.plan_drain("b", DrainRequest(), by=ANN)
    ((_, outcome),) = plan.text.rows
    assert outcome.startswith("moves to ")
    assert world.node_admin.describe("b").availability is NodeAvailability.ACTIVE

    for node in world.nodes:
        if node.name != "b":
            await world.node_admin.cordon(node.name, CordonRequest(), by=ANN)
    ((_, outcome),) = (await world.node_admin.plan_drain("b", DrainRequest(), by=ANN)).text.rows
    assert outcome.startswith("stays for now")
    with pytest.raises(ConflictError):
        await world.node_admin.drain("b", DrainRequest(plan=plan.digest), by=ANN)
    assert world.node_admin.describe("b").availability is NodeAvailability.ACTIVE


async def test_blocked_drain_reports_its_blocker() -> None:
    world = serving(mounts=(MountSpec(target="/d", source="data"),), replicas=1)
    (allocation,) = world.copies()
    await world.node_admin.drain(allocation.node.removeprefix("n-"), DrainRequest(), by=ANN)
    world.settle()
    (left,) = world.node_admin.describe(allocation.node).left
    assert "does not have the data of volume default/data" in left.reason


async def test_why_shows_the_singleton_lease_holder_and_the_waiting_replica() -> None:
    world = serving(replicas=1, singleton=SingletonSpec())
    (allocation,) = world.copies()
    assert (
        world.node_admin.explain_placement(WEB).copies[0].reason == "is correctly placed; the lease has no holder yet"
    )
    lease = singleton_lease(allocation.service)
    command = AcquireLease(lease=lease, node=allocation.node, holder="c9", ttl_ms=15_000, clock_ms=0, at_ms=WallMs(0))
    fence = world.apply(command).leases[0].epoch
    name = allocation.node.removeprefix("n-")
    waits = f"is correctly placed; waiting for the lease held by c9 on {name}"
    assert world.node_admin.explain_placement(WEB).copies[0].reason == waits
    world.apply(ReleaseLeases(node=allocation.node, leases=(LeaseRef(lease=lease, epoch=fence),), at_ms=WallMs(0)))
    fence = world.apply(msgspec.structs.replace(command, holder=str(allocation.id))).leases[0].epoch
    assert (
        world.node_admin.explain_placement(WEB).copies[0].reason
        == f"is correctly placed; holds the lease with fencing token {fence}"
    )


async def test_why_has_a_reason_for_every_node_and_every_replica() -> None:
    world = serving(resources=Resources(cpu_milli=MilliCpu(2500)))
    await world.node_admin.cordon("a", CordonRequest(reason="noisy"), by=ANN)
    world.scale("default/web", 3)
    world.think_all()
    reply = world.node_admin.explain_placement(WEB)
    assert [(one.name, one.copies, one.refusal) for one in reply.nodes] == [
        ("a", 1, "is cordoned (noisy)"),
        ("b", 1, "has 1.5 of 4 cpu left, a replica needs 2.5"),
    ]
    assert [one.reason for one in reply.copies] == ["is correctly placed", "is correctly placed"]
    assert reply.wanted == 3
    assert reply.waits_for.startswith("no eligible node: a is cordoned (noisy); b has 1.5")
    world.lose("b")
    reply = world.node_admin.explain_placement(WEB)
    assert [(one.name, one.is_alive) for one in reply.nodes] == [("a", True), ("b", False)]
    assert reply.copies[1].reason == "its node is unreachable; it will be replaced in 3 s"
    with pytest.raises(NotFoundError):
        world.node_admin.explain_placement(ServiceId("default/api"))


async def test_labels_are_set_shown_and_removed_and_move_what_does_not_fit() -> None:
    world = serving(replicas=1, placement=PlacementSpec(constraints=("disk != hdd",)))
    (allocation,) = world.copies()
    reply = await world.node_admin.label(allocation.node, LabelRequest(labels={"disk": "hdd"}), by=ANN)
    assert reply.labels == {"disk": "hdd"}
    assert reply.left[0].reason.startswith("must move because label disk is hdd, but a constraint requires disk != hdd")
    with pytest.raises(NotFoundError, match="has no label zone"):
        await world.node_admin.label(allocation.node, LabelRequest(remove=("zone",)), by=ANN)
    with pytest.raises(InvalidRequestError, match="no labels"):
        await world.node_admin.label(allocation.node, LabelRequest(), by=ANN)
    assert (await world.node_admin.label(allocation.node, LabelRequest(remove=("disk",)), by=ANN)).labels == {}


async def test_unknown_node_and_a_wrong_deadline_change_nothing() -> None:
    world = serving()
    revision = world.state.revision
    with pytest.raises(NotFoundError, match="nodes: a, b"):
        await world.node_admin.drain("c", DrainRequest(), by=ANN)
    with pytest.raises(InvalidRequestError, match="invalid deadline"):
        await world.node_admin.drain("a", DrainRequest(deadline_s=-1), by=ANN)
    assert world.state.revision == revision


async def test_rebalance_shows_its_moves_first_and_then_makes_them() -> None:
    world = Admitted()
    world.put(make_spec(replicas=6))
    world.settle()
    world.nodes = (*world.nodes, make_node("c"))
    world.at_ms += 10_000
    shown = await world.node_admin.rebalance(RebalanceRequest(), by=Author(actor="ann"))
    assert (shown.rebalancing, {one.to for one in shown.moves}) == (Rebalancing.NEVER, {"n-c"})
    world.settle()
    assert all(one.node != "n-c" for one in world.copies())
    await world.node_admin.rebalance(RebalanceRequest(rebalancing=Rebalancing.ONCE), by=Author(actor="ann"))
    world.settle()
    assert sum(one.node == "n-c" for one in world.copies()) == 2
    assert not (await world.node_admin.rebalance(RebalanceRequest(), by=Author(actor="ann"))).moves
