"""`orca switchover PROJECT`: which name means what, which node is chosen, and how the wait ends."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover_status import failover_views
from consensus.state.commands import DrainNode
from consensus.state.commands.failover import SwitchProject
from node.app_data.endpoints.switchover import choose_owner
from node.services.views import service_view
from orca.commands.switch_project import resolve_switchover, wait_for_switchover
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError, NotFoundError
from orca.model.core_api_view import ServicesReply
from orca.model.postgres import PostgresView, SwitchoverReply, SwitchoverRequest
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app


def listing(world):
    services = tuple(service_view(world.state, one, world.statuses, "") for one in world.state.services.values())
    return ServicesReply(observation=world.observation(), services=services, failover=failover_views(world.situation()))


class PlanningClient:
    """The scheduler makes one plan after each read."""

    def __init__(self, world):
        self.world = world

    async def services(self, project):
        reply = listing(self.world)
        self.world.plan_once()
        return reply


def choose(world, **fields):
    return choose_owner(world.situation(), "shop", SwitchoverRequest(**fields))


async def switch(world, node, meanwhile=lambda: None):
    before = world.view()
    world.order(SwitchProject, project="shop", node=f"n-{node}")
    reply = SwitchoverReply(node=f"n-{node}", node_name=node, is_forced=False, state_revision=world.state.revision)
    meanwhile()
    return await wait_for_switchover(PlanningClient(world), before, reply, 60)


def test_database_keeps_a_name_that_is_also_a_project():
    reply = listing(FailoverWorld.running(app(), app("shop", volume="")))
    assert resolve_switchover("shop", reply) == reply.failover[0]
    postgres = PostgresView(primary="n-a", epoch=1, members=(), accepts_writes=True, can_fail_over=True)
    database = replace(reply.services[1], postgres=postgres)
    reply = replace(reply, services=(reply.services[0], database))
    assert (resolve_switchover("shop", reply), resolve_switchover("shop/", reply)) == (database, reply.failover[0])


def test_wrong_names_get_the_right_advice():
    with pytest.raises(ConflictError, match="switches over only with its project"):
        resolve_switchover("web", listing(FailoverWorld.running()))
    plain = FailoverWorld.running(app(failover=None))
    with pytest.raises(ConflictError, match="project shop does not fail over"):
        resolve_switchover("shop", listing(plain))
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
