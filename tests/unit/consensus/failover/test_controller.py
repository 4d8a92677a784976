"""What the scheduler does with a group, beyond the rules of its ownership."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import DrainNode
from consensus.state.commands.failover import SwitchProject
from orca.model.failover.reports import CopyFault
from orca.model.postgres import PostgresSpec
from orca.model.replicas.allocation import DesiredStatus
from orca.model.spec.job_derivation import one_off_of
from orca.model.spec.service import ServiceMode
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app


def test_owner_that_loses_its_copy_before_the_first_volume_is_in_it_starts_again():
    world = FailoverWorld.running(app(failover=None))
    world.faults = {name: {"change": None} for name in "abc"}
    world.put(app())
    world.run()
    stuck = world.group
    assert stuck.change is not None
    world.faults = {name: {"fault": CopyFault.MISSING, "has_data": False, "change": None} for name in "abc"}
    world.plan_once()
    world.faults = {}
    world.run()
    assert world.group.id != stuck.id
    assert world.group.volumes


@pytest.mark.parametrize("event", ["takeover", "reboot", "switchover"])
def test_replicas_that_may_know_of_lost_writes_are_replaced(event):
    everywhere = {"volume": "", "mode": ServiceMode.GLOBAL}
    world = FailoverWorld.running(app(), app("worker", **everywhere), app("proxy", failover=None, **everywhere))
    former = world.group
    owner = world.state.nodes[former.owner].name
    elsewhere = {placed.id for placed in world.state.allocations.values() if placed.node != former.owner}
    assert len(elsewhere) == 4

    if event == "takeover":
        world.lose(owner)
    elif event == "reboot":
        world.faults = {owner: {"mount": "after the boot"}}
    else:
        world.order(SwitchProject, project="shop", node=former.standbys[0])
    world.run(30)

    assert world.group.epoch > former.epoch
    assert elsewhere & world.state.allocations.keys() == (elsewhere if event == "switchover" else set())


def test_running_job_is_replaced_in_a_takeover_wherever_it_runs():
    """It could otherwise announce what it has read from the former owner."""
    job = replace(one_off_of(app("worker", volume=""), "worker", "123456"), replicas=3)
    world = FailoverWorld.running(app(), job)
    before = world.state.allocations_of(job.id)
    assert len({placed.node for placed in before}) == 3

    world.lose(world.state.nodes[world.group.owner].name)
    world.run(30)

    after = {placed.id for placed in world.state.allocations_of(job.id) if placed.desired is DesiredStatus.RUNNING}
    assert len(after) == 3
    assert after.isdisjoint(placed.id for placed in before)


def test_drained_standby_keeps_its_copy_while_it_may_be_the_only_one_with_a_write():
    world = FailoverWorld.running(nodes="abcd")
    drained = world.group.standbys[0]
    world.faults = {world.state.nodes[world.group.owner].name: {"is_confirmed": False}}
    world.order(DrainNode, node=drained)
    world.run()
    assert drained not in world.group.synchronous
    assert drained in world.group.members

    world.faults = {}
    world.run()
    assert drained not in world.group.members


@pytest.mark.parametrize("accepts_loss", [False, True])
def test_switchover_to_a_node_without_a_copy_is_rejected(accepts_loss):
    world = FailoverWorld.running(nodes="abcd")
    before = world.group
    (spare,) = world.state.nodes.keys() - before.members
    outcome = world.apply(SwitchProject(**world._stamp(), project="shop", node=spare, accepts_loss=accepts_loss))
    assert (outcome.error, world.group) == ("conflict", before)


def test_takeover_of_a_project_leaves_the_members_of_its_replicated_database_running():
    """They keep their own copies, and stopping them all would end the database's service and its replication."""
    database = app("db", "db", image="postgres:17", postgres=PostgresSpec(), routes=())
    world = FailoverWorld.running(app(), database)
    former = world.group.owner
    members = [placed for placed in world.state.allocations_of("shop/db") if placed.node != former]
    assert members

    world.lose(world.state.nodes[former].name)
    world.run(30)

    assert world.group.owner != former
    assert world.group.volume_ids == {"shop/data"}
    assert [placed for placed in world.state.allocations_of("shop/db") if placed in members] == members
