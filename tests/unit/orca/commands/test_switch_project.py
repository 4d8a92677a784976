"""`orca switchover PROJECT`: which name means what, which node is chosen, and how the wait ends."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DrainNode
from consensus.state.commands.failover import SwitchProject
from node.app_data.failover.switchover import choose_owner
from orca.commands.switch_project import resolve_switchover, switch_away, wait_for_switchover
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, NotFoundError
from orca.model.postgres import PostgresView, SwitchoverReply, SwitchoverRequest
from orca.model.spec.service import PlacementSpec
from tests.support.consensus.scheduler.failover_world import ALONE, FailoverWorld, PlanningClient, app


def choose(world, **fields):
    return choose_owner(world.situation(), "shop", SwitchoverRequest(**fields))


async def switch(world, node, meanwhile=lambda: None):
    before = world.view()
    world.order(SwitchProject, project="shop", node=f"n-{node}")
    reply = SwitchoverReply(node=f"n-{node}", node_name=node, is_forced=False, state_revision=world.state.revision)
    meanwhile()
    return await wait_for_switchover(PlanningClient(world), before, reply, 60)


def test_database_keeps_a_name_that_is_also_a_project():
    reply = FailoverWorld.running(app(), app("shop", volume="")).services()
    assert resolve_switchover("shop", reply) == reply.failover[0]
    postgres = PostgresView(primary="n-a", epoch=1, members=(), accepts_writes=True, can_fail_over=True)
    database = replace(reply.services[1], postgres=postgres)
    reply = replace(reply, services=(reply.services[0], database))
    assert (resolve_switchover("shop", reply), resolve_switchover("shop/", reply)) == (database, reply.failover[0])


def test_wrong_names_get_the_right_advice():
    with pytest.raises(ConflictError, match="switches over only with its project"):
        resolve_switchover("web", FailoverWorld.running().services())
    plain = FailoverWorld.running(app(failover=None))
    with pytest.raises(ConflictError, match="project shop does not fail over"):
        resolve_switchover("shop", plain.services())
    with pytest.raises(NotFoundError, match="does not fail over"):
        choose(plain)


def test_most_current_standby_that_can_stay_is_chosen():
    world = FailoverWorld.running()
    world.faults["a"] = {"behind_since_ms": {"n-b": 5}}
    world.report_pools()
    assert (choose(world), choose(world, to="b"), choose(world, to="a")) == ("n-c", "n-b", "n-a")
    world.order(DrainNode, node="n-c")
    assert choose(world) == "n-b"
    with pytest.raises(ConflictError, match="no standby on c that can take over"):
        choose(world, to="c")


def test_loss_is_accepted_only_for_a_failed_owner_that_no_standby_replaces():
    world = FailoverWorld.running()
    with pytest.raises(ConflictError, match="the owner of shop, a, works"):
        choose(world, to="b", accept_loss=True)
    world.lose("a")
    with pytest.raises(ConflictError, match="failing over by itself"):
        choose(world, to="b", accept_loss=True)
    world.lose("c")
    with pytest.raises(ConflictError, match="cannot switch over: the owner a has failed"):
        choose(world, to="b")
    with pytest.raises(InvalidRequestError, match=r"complete copy of shop: b$"):
        choose(world, to="c", accept_loss=True)
    assert choose(world, to="b", accept_loss=True) == "n-b"


async def test_wait_ends_when_the_services_are_ready_on_the_new_owner(autojump_clock):
    world = FailoverWorld.running()
    assert (await switch(world, "c")).owner_name == "c"
    assert [one.node for one in world.copies("shop/web") if world.statuses[one.id].is_ready] == ["n-c"]


async def test_wait_fails_when_the_switchover_is_called_off(autojump_clock):
    world = FailoverWorld.running()
    with pytest.raises(NotAvailableError, match="shop did not switch over to c: the switchover was called off"):
        await switch(world, "c", lambda: world.lose("c"))


class SwitchingClient(PlanningClient):
    async def switch_project(self, project, request):
        node = choose(self.world)
        self.world.order(SwitchProject, project=project, node=node)
        return SwitchoverReply(node=node, node_name=node, is_forced=False, state_revision=self.world.state.revision)


async def test_node_that_leaves_gives_up_its_projects_unless_it_would_be_refused_anyway(autojump_clock):
    world, news = FailoverWorld.running(), []
    world.put(app("pinned", volume="", placement=PlacementSpec(node="a")))
    world.run()
    await switch_away(SwitchingClient(world), "n-a", news.append, is_forced=False)
    assert (world.group.owner, news) == ("n-a", [])
    world = FailoverWorld.running()
    await switch_away(SwitchingClient(world), "n-a", news.append, is_forced=False)
    assert world.group.owner == "n-b"


async def test_only_a_forced_leave_goes_on_when_the_switchover_is_impossible():
    world, news = FailoverWorld.running(app(failover=ALONE), nodes="a"), []
    with pytest.raises(ConflictError, match="no standby that can take over"):
        await switch_away(SwitchingClient(world), "n-a", news.append, is_forced=False)
    await switch_away(SwitchingClient(world), "n-a", news.append, is_forced=True)
    assert "no standby that can take over" in news[0].text
