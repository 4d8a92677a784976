"""Kill and pause nodes while clients write and read: a majority stays writable, and no acknowledged write is lost.

Each kind of fault occurs once. `ORCA_KILL_S` adds rounds for that many seconds, half of them with three nodes and half
with five. `ORCA_KILL_SEED` repeats the choices, but not the timing.
"""

import os
import random
import time

import pytest

from tests.process.cluster.availability import assert_writable, wait_leadership
from tests.process.cluster.clients import Clients, fault_rounds
from tests.support.lengths import first_only
from tests.support.local_cluster import Peer, running_cluster

pytestmark = pytest.mark.long
BUDGET_S = int(os.environ.get("ORCA_KILL_S", "0"))
SEED = int(os.environ.get("ORCA_KILL_SEED", str(time.time_ns() % 1_000_000)))
FAULTS = (
    (Peer.kill, "leader"),
    (Peer.kill, "followers"),
    (Peer.pause, "leader"),
    (Peer.pause, "followers"),
    (Peer.kill, "all"),
)


def inject_and_check(cluster, rng, fault, target):
    """Check availability while the fault lasts. The victims may still be catching up when the next one begins."""
    term, leader = wait_leadership(cluster.nodes)
    if target == "all":
        cluster.kill_all()
        cluster.restart_dead()
        assert_writable(cluster.nodes, term)
        return
    victims = cluster.minority(rng, cluster.by_id(leader), has_leader=target == "leader")
    for node in victims:
        fault(node)
    assert_writable(cluster.running, term)
    assert all(node.is_running for node in cluster.nodes if node not in victims), "a node exited by itself"
    for node in victims:
        if node.is_paused:
            node.resume()
    cluster.restart_dead()


@pytest.mark.parametrize("count", first_only([3, 5]))
def test_random_kills_keep_the_majority_writable_and_lose_no_acknowledged_write(count):
    print(f"seed {SEED}")  # noqa: T201
    with running_cluster(count, config="[cluster]\nvoters = 3\nvoter_replace_after_s = 600\n") as cluster:
        cluster.wait_settled()
        clients, rng = Clients(cluster, SEED), random.Random(SEED)
        clients.start()
        try:
            for fault, target in fault_rounds(FAULTS, rng, BUDGET_S / 2):
                clients.wait_for_progress()
                print(fault.__name__, target)  # noqa: T201
                inject_and_check(cluster, rng, fault, target)
        finally:
            clients.stop()
        assert all(node.is_running for node in cluster.nodes), "a node exited by itself"
        cluster.wait_settled()
        print(clients.check())  # noqa: T201
