"""Cut the network in one or both directions while clients write and read: the majority stays writable.

Each kind of cut occurs once. `ORCA_PARTITION_S` adds rounds for that many seconds, half of them with three nodes and
half with five. `ORCA_PARTITION_SEED` repeats the choices, but not the timing.
"""

import contextlib
import itertools
import os
import random
import time

import pytest

from tests.process.cluster.availability import assert_writable, wait_leadership
from tests.process.cluster.clients import Clients, fault_rounds
from tests.process.cluster.firewall import firewall
from tests.support.lengths import first_only
from tests.support.local_cluster import CHANGED, SETTLE_S, running_cluster
from tests.support.waiting import until

BUDGET_S = int(os.environ.get("ORCA_PARTITION_S", "0"))
SEED = int(os.environ.get("ORCA_PARTITION_SEED", str(time.time_ns() % 1_000_000)))
CONFIG = "[cluster]\nvoters = 3\nvoter_replace_after_s = 600\n"
CUTS = (("leader", "both"), ("leader", "inbound"), ("leader", "outbound"), ("followers", "both"))


def test_partitioned_leader_acknowledges_nothing_and_follows_after_healing() -> None:
    with firewall(3) as wall, running_cluster(3, config=CONFIG, hosts=wall.hosts) as cluster:
        old = cluster.wait_settled()
        cluster.write("kept", "before")
        wall.split([old.host])
        new = cluster.wait_leader(other_than=old)
        through_new = cluster.write("kept", "after", through=new)
        assert through_new, "the majority accepts writes"
        with contextlib.suppress(OSError):  # a timeout is as good as a rejection
            reply = old.write("kept", "never", "never", timeout_s=3)
            assert reply.status not in CHANGED, "a leader without a quorum acknowledged a write"
        quorum = old.quorum()
        assert quorum is not None, "it still responds to reads"
        until(lambda: len(reported_failed(old)) == 2, "it alerts about both peers", SETTLE_S)
        until(lambda: old.name in reported_failed(new), "the majority alerts about it", SETTLE_S)
        wall.heal()
        cluster.wait_settled()
        for node in cluster.nodes:
            until(lambda node=node: node.values("kept")[:2] == ["before", "after"], "both writes are there", SETTLE_S)  # type: ignore[misc]
            until(lambda node=node: reported_failed(node) == {old.name}, "only the absent node is blamed", SETTLE_S)  # type: ignore[misc]


def reported_failed(node):
    """Return the subjects of the firing and resolved `node-failed` alerts, also of merged ones."""
    alerts = node.get("/v1/alerts?resolved=true").json()["alerts"]
    names = [name for alert in alerts for name in (alert["id"], *alert.get("stands_for", ()))]
    return {name.removeprefix("node-failed:") for name in names if name.startswith("node-failed:")}


def cut(wall, victims, direction):
    isolated = [node.host for node in victims]
    others = [host for host in wall.hosts if host not in isolated]
    if direction != "inbound":
        wall.cut(itertools.product(isolated, others))
    if direction != "outbound":
        wall.cut(itertools.product(others, isolated))


@pytest.mark.long
@pytest.mark.parametrize("count", first_only([3, 5]))
def test_random_partitions_keep_the_majority_writable_and_stay_linearizable(count):
    print(f"seed {SEED}")  # noqa: T201
    with firewall(count) as wall, running_cluster(count, config=CONFIG, hosts=wall.hosts) as cluster:
        cluster.wait_settled()
        clients, rng = Clients(cluster, SEED), random.Random(SEED)
        clients.start()
        try:
            for target, direction in fault_rounds(CUTS, rng, BUDGET_S / 2):
                clients.wait_for_progress()
                term, leader = wait_leadership(cluster.nodes)
                victims = cluster.minority(rng, cluster.by_id(leader), has_leader=target == "leader")
                print([node.name for node in victims], target, direction)  # noqa: T201
                cut(wall, victims, direction)
                assert_writable([node for node in cluster.nodes if node not in victims], term)
                wall.heal()
        finally:
            wall.heal()
            clients.stop()
        cluster.wait_settled()
        print(clients.check())  # noqa: T201
