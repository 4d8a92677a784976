"""A project that is removed with `plain_volumes` leaves its current data in ordinary volumes on one node."""

import pytest

from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.volume_transfers import Cleanup
from node.agent.uninstall import uninstall_report
from orca.cli.systemd.uninstall import _dependent_projects
from orca.commands.down import _wait_for_plain_volumes
from orca.errors import ConflictError
from orca.model.failover.reports import ChangeReport
from orca.model.failover.settings import FailoverSpec
from orca.model.replicas.allocation import Phase
from tests.support.consensus.scheduler.failover_world import FailoverWorld, PlanningClient, app
from tests.support.postgres_site import Site


def take_down(world, **fields):
    world.order(RemoveServices, project="shop", **fields)
    for replica in world.state.allocations:
        world.report(replica, Phase.STOPPED)


def report_of(world, node):
    return uninstall_report(world.state, node, has_containers=False)


@pytest.mark.parametrize("setting", [FailoverSpec(), FailoverSpec(standbys=0)])
def test_owner_can_be_uninstalled_only_once_the_volumes_have_left_the_pool(setting):
    world = FailoverWorld.running(app(failover=setting))
    owner = world.group.owner
    other = next(node for node in world.state.nodes if node != owner)
    take_down(world)
    world.run()
    assert _dependent_projects(world.services(), owner) == ["shop"]
    assert _dependent_projects(world.services(), other) == []
    assert report_of(world, owner).pooled == ("shop",)

    take_down(world, plain_volumes=True)
    world.run()

    assert owners(world.state.volumes["shop/data"]) == [owner]
    assert _dependent_projects(world.services(), owner) == []
    assert (report_of(world, owner).pooled, report_of(world, owner).elsewhere) == ((), {})
    assert report_of(world, other).elsewhere == {"shop": [world.state.nodes[owner].name]}


@pytest.mark.parametrize("has_finished", [False, True])
def test_later_removal_of_a_redeployed_project_keeps_its_volumes_in_the_pool(has_finished):
    world = FailoverWorld.running()
    take_down(world, plain_volumes=True)
    if has_finished:
        world.run()
    world.put(app())
    world.run()
    take_down(world)
    world.run()
    assert world.group.volume_ids == {"shop/data"}


async def test_command_fails_if_the_copy_does_and_can_be_repeated(autojump_clock):
    class Client(PlanningClient):
        about_volumes = property(lambda self: self)
        list = PlanningClient.services

    world = FailoverWorld.running()
    take_down(world, plain_volumes=True)
    while world.group.change is None:
        assert world.plan_once()
    change = world.group.change
    failure = ChangeReport(change=change.id, is_switched=change.is_switching, failure="the disk is full")
    world.faults[world.state.nodes[world.group.owner].name] = {"change": failure}
    with pytest.raises(ConflictError, match="the disk is full"):
        await _wait_for_plain_volumes(Client(world), "shop", 60)
    assert world.group.volume_ids == {"shop/data"}

    world.faults.clear()
    take_down(world, plain_volumes=True)
    await _wait_for_plain_volumes(Client(world), "shop", 60)
    assert not world.group.volumes


@pytest.mark.parametrize("is_deployed", [True, False])
def test_replicated_database_keeps_only_the_data_of_its_primary_in_place(is_deployed):
    site = Site(3)
    if not is_deployed:
        site.command(RemoveServices, project="default")
        site.wait(60)
    primary, standbys = site.group.primary, site.standbys
    assert uninstall_report(site.state, standbys[0], has_containers=True).elsewhere == {"default": [primary]}
    assert uninstall_report(site.state, primary, has_containers=True).elsewhere == {}

    assert not site.command(RemoveServices, project="default", plain_volumes=True)

    assert (site.state.postgres, owners(site.state.volumes["default/data"])) == ({}, [primary])
    set_aside = [leftover.node for leftover in site.state.leftovers.values() if leftover.action is Cleanup.SET_ASIDE]
    assert sorted(set_aside) == sorted(standbys)


def test_database_is_not_removed_while_its_primary_is_down():
    site = Site(5)
    site.power_off(site.group.primary, site.standbys[0])
    site.wait(60)
    assert "has no working primary" in site.command(RemoveServices, project="default", plain_volumes=True)
    assert site.state.services


def test_volume_cannot_be_removed_while_it_is_copied_out_of_the_pool():
    world = FailoverWorld.running()
    world.faults = {name: {"change": None} for name in "abc"}  # the copy does not end
    take_down(world, plain_volumes=True)
    world.run()
    assert not world.state.allocations

    outcome = world.apply(RemoveVolume(**world._stamp(), volume="shop/data", removal="r1"))
    assert (outcome.error, world.group.volume_ids, world.state.leftovers) == ("conflict", {"shop/data"}, {})
