"""The projects of a lost host do not all go to one standby."""

from collections import Counter

from msgspec.structs import replace

from tests.support.consensus.scheduler.failover_world import FailoverWorld, app


def test_projects_of_a_lost_host_even_out_the_others():
    specs = [replace(app(routes=()), project=f"shop{number}") for number in range(9)]
    world = FailoverWorld.running(*specs)
    (owner, _), *_ = Counter(group.owner for group in world.state.failover.values()).most_common()

    world.lose(owner.removeprefix("n-"))
    world.run(30)

    owned = Counter(group.owner for group in world.state.failover.values())
    assert owner not in owned
    assert sorted(owned.values()) == [4, 5]
