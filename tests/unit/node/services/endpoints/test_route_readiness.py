"""The route readiness endpoint responds as soon as every node serves the deployed replicas."""

from collections.abc import AsyncIterator

import pytest
import trio

from orca.commands.progress import ignore
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.commands.rollout_waiter import wait_for
from orca.errors import InvalidRequestError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.nodes.members import MemberState
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import AllocationView, RolloutState
from orca.model.spec.service import RuntimeKind
from tests.support.node.api.fake_node import NODE, REPLICA, WEB, spec
from tests.unit.node.api.test_peer_client import OTHER, REMOTE_ID, Pair


def ready(allocation: AllocationId, desired: DesiredStatus = DesiredStatus.RUNNING) -> AllocationView:
    return AllocationView(
        id=allocation,
        service=WEB,
        slot=0,
        revision=SpecRevision(1),
        node=NODE,
        runtime=RuntimeKind.WASM,
        desired=desired,
        phase=Phase.RUNNING,
        is_ready=True,
    )


@pytest.fixture
async def pair(nursery: trio.Nursery) -> AsyncIterator[Pair]:
    made = Pair(nursery)
    for control in (made.here, made.there):
        await control.deploy(DeployRequest(specs=(spec("web"),)), by=Author(actor="test"))
    made.here.ready = (ready(REPLICA), ready(REMOTE_ID, DesiredStatus.STOPPED))
    yield made
    nursery.cancel_scope.cancel()


async def test_response_comes_once_the_other_node_knows_the_ready_replicas(autojump_clock, pair: Pair) -> None:
    async def hear() -> None:
        await trio.sleep(1.5)
        pair.there.ready = (ready(REPLICA),)
        await pair.there.notify()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hear)
        began_at = trio.current_time()
        reply = await pair.client().ready((WEB,), within_s=3.0)
    assert reply.silent == ()
    assert trio.current_time() - began_at == pytest.approx(1.5, abs=0.3), "neither before it knows nor much later"


@pytest.mark.parametrize("slow", ["here", "there"])
async def test_node_confirms_only_after_its_routes_are_applied(autojump_clock, pair: Pair, slow) -> None:
    pair.there.ready = (ready(REPLICA),)
    getattr(pair, slow).routes_applied_at = applied_at = trio.current_time() + 5
    (silent,) = (await pair.client().ready((WEB,), within_s=3.0)).silent
    assert silent.node == (NODE if slow == "here" else OTHER)
    assert (await pair.client().ready((WEB,), within_s=3.0)).silent == ()
    assert trio.current_time() >= applied_at


async def test_lagging_live_node_is_named_on_timeout(autojump_clock, pair: Pair) -> None:
    began_at = trio.current_time()
    reply = await pair.client().ready((WEB,), within_s=2.0)
    assert [(one.name, one.reason) for one in reply.silent] == [("n2", "it does not route to 1 of the replicas yet")]
    assert trio.current_time() - began_at == pytest.approx(2.0, abs=0.3)


async def test_silent_node_times_out_and_a_dead_one_is_skipped(autojump_clock, pair: Pair) -> None:
    pair.is_mute = True
    began_at = trio.current_time()
    (silent,) = (await pair.client().ready((WEB,), within_s=2.0)).silent
    assert silent.reason == "no response within 3s"
    assert trio.current_time() - began_at == pytest.approx(3.0, abs=0.3)
    pair.here.membership.nodes = (pair.member(OTHER, "n2", MemberState.FAILED),)
    pair.subjects.clear()
    assert (await pair.client().ready((WEB,), within_s=2.0)).silent == ()
    assert pair.subjects == []


async def test_no_node_is_queried_without_ready_replicas(autojump_clock, pair: Pair) -> None:
    pair.here.ready = (ready(REPLICA, DesiredStatus.STOPPED),)
    assert (await pair.client().ready((WEB, ServiceId("default/none")), within_s=5.0)).silent == ()
    assert pair.subjects == []
    with pytest.raises(InvalidRequestError):
        await pair.client().ready((), within_s=1.0)


async def test_awaited_change_lists_nodes_that_may_not_serve_it_yet(autojump_clock, pair: Pair) -> None:
    view = pair.here.specs[WEB]
    await pair.here.deploy(DeployRequest(specs=(view,)), by=Author(actor="test"))
    pair.here.rollout = RolloutState.COMPLETED
    goal = Goal(service=WEB, kind=GoalKind.HEALTHY, revision=SpecRevision(pair.here.revisions[WEB]))
    outcome = await wait_for(pair.client(), (goal,), ignore)
    assert not outcome.failures
    assert [one.name for one in outcome.silent] == ["n2"]
