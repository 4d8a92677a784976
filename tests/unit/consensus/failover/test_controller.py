"""What the scheduler does with a group, beyond the rules of its ownership."""

from orca.model.failover import CopyFault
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
