"""Singleton leases never have two holders under any clock or network fault, and eventually have one."""

import random

from hypothesis import given, settings
from hypothesis import strategies as st

from node.workloads.singletons.lease_machine import KILL_MARGIN_S, RENEWALS, STOP_MARGIN_S
from tests.support.example_counts import examples
from tests.unit.node.workloads.singletons.world import LEASE, LEASE_S, Machine, World


def settled(seed: int = 1) -> tuple[World, Machine]:
    """Three nodes, and a replica that runs on the first."""
    world = World(random.Random(seed))
    holder = world.machines[0]
    world.place(holder)
    world.advance(20.0)
    assert holder.running is not None
    return world, holder


def test_lease_is_kept_for_as_long_as_it_is_renewed() -> None:
    world, holder = settled()
    fence = holder.running and holder.running.fence
    world.advance(300.0)
    assert holder.running is not None
    assert holder.running.fence == fence, "the same lease all the time"
    assert len(world.fences) == 1


def test_node_that_is_cut_off_stops_its_replica_before_the_next_one_starts() -> None:
    world, holder = settled()
    world.lead(world.machines[1])
    successor = world.machines[2]
    holder.is_cut = True
    world.place(successor)
    cut_at = world.now
    while holder.runs():
        world.advance(0.1)
        assert world.now < cut_at + LEASE_S, "it is stopped before its lease ends"
    assert not successor.runs()
    while not successor.runs():
        world.advance(0.1)
        assert world.now < cut_at + 3 * LEASE_S, "the successor starts"
    assert world.fences == sorted(set(world.fences))
    assert len(world.fences) == 2


def test_replica_that_is_stopped_gives_its_lease_back_immediately() -> None:
    world, holder = settled()
    assert holder.running is not None
    successor = world.machines[1]
    holder.placed[holder.running.allocation] = False
    world.place(successor)
    while holder.runs():
        world.advance(0.1)
    stopped_at = world.now
    while not successor.runs():
        world.advance(0.1)
        assert world.now < stopped_at + LEASE_S, "nobody waits for the lease to run out"


def test_daemon_that_restarts_in_time_keeps_its_lease() -> None:
    world, holder = settled()
    allocation = holder.running
    world.crash(holder)
    world.advance(4.0)
    assert holder.running is allocation, "nothing is done to it while the daemon is away"
    world.restart(holder)
    world.advance(60.0)
    assert holder.running is allocation
    assert len(world.fences) == 1


def test_replica_of_an_absent_daemon_is_dead_before_its_lease_expires() -> None:
    world, holder = settled()
    world.lead(world.machines[1])
    world.crash(holder)
    crashed_at = world.now
    while holder.runs():
        world.advance(0.1)
        assert world.now < crashed_at + LEASE_S
    assert LEASE in world.state.leases, "dead before anybody else could have it"


def test_failed_renewal_leaves_time_to_stop() -> None:
    assert LEASE_S * 0.95 - LEASE_S / 3 - STOP_MARGIN_S > 2 * LEASE_S / 5, "two renewals are tried before it stops"
    assert KILL_MARGIN_S < STOP_MARGIN_S


def test_lease_unknown_to_the_leader_is_lost_immediately() -> None:
    world, holder = settled()
    assert holder.running is not None
    allocation = holder.running.allocation
    world.state.leases.clear()
    world.advance(LEASE_S / RENEWALS + 1.0)
    assert allocation not in holder.placed or holder.keeper.permit(allocation).is_over


def test_waiting_replica_reports_the_holder_and_acquires_when_free() -> None:
    world, holder = settled()
    assert holder.running is not None
    waiting = world.place(world.machines[1])
    world.advance(1.0)
    permit = world.machines[1].keeper.permit(waiting)
    assert permit.fence is None
    assert f"{holder.running.allocation} holds it" in permit.why


@settings(max_examples=examples(60), deadline=None)
@given(seed=st.integers(0, 2**32))
def test_never_two_lease_holders_and_eventually_one(seed: int) -> None:
    """Placements that contradict each other, cuts, crashes, changes of leader: `World.advance` looks all the time."""
    rng = random.Random(seed)
    world = World(rng)
    world.is_rough = True
    for _ in range(40):
        machine = rng.choice(world.machines)
        match rng.randrange(8):
            case 0:
                world.place(machine)
            case 1:
                for name in machine.placed:
                    machine.placed[name] = rng.random() < 0.5
            case 2:
                machine.is_cut = True
            case 3:
                machine.is_cut = False
            case 4:
                world.crash(machine)
            case 5:
                world.restart(machine)
            case 6:
                world.lead(machine)
            case _:
                pass
        world.advance(rng.choice((0.1, 1.0, 4.0, 20.0)))
    world.is_rough = False
    for machine in world.machines:
        world.restart(machine)
        machine.is_cut = False
        for name in machine.placed:
            machine.placed[name] = False
    world.advance(40.0)
    last = world.machines[rng.randrange(3)]
    world.place(last)
    world.advance(30.0)
    assert last.running is not None, "when all is well again it runs"
