"""A write that is acknowledged just before all nodes are killed survives. `ORCA_POWER_CUTS` is the number of rounds."""

import os

from tests.support.local_cluster import SETTLE_S, allow_more_time, has_values, running_cluster
from tests.support.waiting import until

TIMES = int(os.environ.get("ORCA_POWER_CUTS", "4"))
KEPT = 20
"""The number of revisions that a service keeps."""


def test_write_acknowledged_just_before_all_nodes_are_killed_survives() -> None:
    """Each round writes through another node, including the non-voter."""
    with running_cluster(4, config="[cluster]\nvoters = 3\n") as cluster:
        cluster.wait_settled()
        values: list[str] = []
        for number in range(TIMES):
            allow_more_time()
            values.append(f"w{number}")
            cluster.write("kept", values[-1], through=cluster.nodes[number % 4])
            cluster.kill_all()
            cluster.restart_dead()
            for node in cluster.nodes:
                until(has_values(node, "kept", values[-KEPT:]), f"{node.name} has {values[-1]}, cut {number}", SETTLE_S)
            if (number + 1) % 20 == 0:
                print(f"{number + 1} power cuts, nothing acknowledged lost", flush=True)  # noqa: T201
