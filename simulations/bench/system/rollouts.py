"""Compare Orca's rollouts with Docker Swarm, Docker Compose and the bare engines, on three hosts with Docker 28.

Usage: `python -m simulations.bench.system.rollouts [--only PART]... [--rounds N]`.

The contenders take turns on the same engines. `swarm` describes the parts `update` and `create`, and `source_change`
the part `source`. Times are medians, and failed requests are totals.
"""

import argparse
import statistics
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Final

from simulations.bench.docker_sandbox import why_no_engine
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.source_change import CHANGE, COMMAND, on_compose, on_orca, use_engines_buildx
from simulations.bench.system.swarm import HOSTS, RATE, Results, Users, bare, create, enter, update
from simulations.bench.system.swarm_clusters import (
    PROBED,
    Cluster,
    OrcaCluster,
    OverlaySwarmCluster,
    SwarmCluster,
    clean,
)
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import Host

PARTS: Final = ("update", "create", "source")
ROUNDS: Final = 3
SIZES: Final = (50,)
ORCA, SWARM, OVERLAY, ENGINES, COMPOSE = "Orca", "Swarm", "Swarm, overlay", "engines alone", "Compose, one host"
ROWS: Final = (
    ("update 10, 1 at a time", SWARM, 0.9),
    ("update 10, 1 at a time, with a health check", SWARM, 0.8),
    ("create 50", ENGINES, 1.1),
    ("create 50", OVERLAY, 1.0),
    (CHANGE, COMPOSE, 2.0),
    (COMMAND, COMPOSE, None),
)
"""What is timed, the peer, and the goal as a ratio to its time."""

Samples = dict[tuple[str, str], list[float]]
"""The result of each round, by contender and row."""


def _updates(cluster: Cluster, hosts: Sequence[Host], users: Users) -> Results:
    found = update(cluster, hosts, users, ((2, 1), (PROBED, 1)))
    cluster.remove()
    return found


def _trials(parts: Collection[str], hosts: Sequence[Host], users: Users) -> Iterator[tuple[str, Callable[[], Results]]]:
    """Set up each contender in turn, and yield its name and a function that runs one round."""
    orca = OrcaCluster(hosts)
    if "update" in parts:
        yield ORCA, partial(_updates, orca, hosts, users)
    if "create" in parts:
        yield ORCA, partial(create, orca, hosts, users, SIZES)
    if "source" in parts:
        use_engines_buildx(hosts[0])
        yield ORCA, partial(on_orca(hosts).change, users)
        clean(hosts)
        yield COMPOSE, partial(on_compose(hosts[0]).change, users)
    if "create" in parts:
        yield ENGINES, partial(bare, hosts, SIZES)
    if "update" in parts:
        clean(hosts)
        yield SWARM, partial(_updates, SwarmCluster(hosts), hosts, users)
    if "create" in parts:
        clean(hosts)
        yield OVERLAY, partial(create, OverlaySwarmCluster(hosts), hosts, users, SIZES)


def _measure(parts: Collection[str], rounds: int) -> Samples:
    samples: Samples = defaultdict(list)
    with powered_off_cluster([current_docker()] * HOSTS, is_on_disk=True) as bed:
        bed.provision(bed.hosts)
        enter(bed.client)
        for name, run in _trials(parts, bed.hosts, Users(bed.client, RATE)):
            for _ in range(rounds):
                for what, value in run().items():
                    print_progress(f"rollouts: {name}: {what}: {value:.2f}")
                    samples[name, what].append(value)
    return samples


def _lines(samples: Samples) -> Iterator[Measurement]:
    for what, peer, goal in ROWS:
        line, failed = partial(Measurement, bench="rollouts", limit_name=f"({peer})"), f"{what}, failed"
        if (ORCA, what) in samples:
            ours, theirs = (statistics.median(samples[name, what]) for name in (ORCA, peer))
            yield line(what=what, unit="s", result=ours, limit=theirs, goal=goal)
        if (ORCA, failed) in samples:
            ours, theirs = (sum(samples[name, failed]) for name in (ORCA, peer))
            yield line(what=failed, unit="requests", result=ours, limit=theirs, goal=0, is_goal_of_ratio=False)


def main(parts: Collection[str] = PARTS, rounds: int = ROUNDS) -> list[Measurement]:
    """Run the named parts."""
    if reason := why_no_engine():
        print_progress(f"rollouts: skipped: {reason}")
        return []
    return list(_lines(_measure(parts, rounds)))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=PARTS, default=[])
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    given = parser.parse_args()
    show(main(given.only or PARTS, given.rounds))
