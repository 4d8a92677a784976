"""Compare Orca's deploys and recovery with Docker Swarm, Docker Compose and the bare engines, on three hosts.

Usage: `python -m simulations.bench.system.deploy [--only PART]... [--rounds N] [--old-docker]`.

The hosts are namespaces on this machine, each with its own engine. The contenders take turns on the same engines, and
get a new cluster for each round. `clusters` says how each is configured. Times are medians, and failed requests are
totals. Container starts take much of the shared cores, so the control plane matters most in the last two parts.

- `create`: request 1, 10 and 50 replicas, until each has responded to a client. Swarm also runs with an overlay
  network, and the engines alone start the same containers as Orca.
- `scale`: from 1 to 20 replicas, until all have responded.
- `services`: create 100 single-replica services in sequence, until the engines run them all.
- `update`: a start-first update of ten replicas, until only new ones run; one at a time (the default of both) and five
  at a time. Clients send 200 requests per second (`--rate`), each on a new connection. A request fails unless it gets
  status 200 within 2 s.
- `source`: one changed source line, until it is served. The peer is Compose on one host.
- `builds`: `orca deploy --detach` and `docker build` on one host, with 50,000 small files in the context.
- `copies`: `cp` and `logs` of large inputs, on one host. The peer is Docker's command line.
- `binds`: the first deploy of a directory with those inputs, from a workstation. The peer is `docker cp` over SSH.
- `idle`: the mean CPU time of a node a minute after twelve projects were deployed, and after 35 were deleted.
- `host-death`: a host other than the leader loses power. Timed until ten replicas on the others have responded, and
  until the last failed request to the two remaining proxies, or to the tasks that Swarm lists.
- `leader-death`: the leader loses power. Timed until a survivor accepts a new service, with 2 s per attempt.
"""

import argparse
import os
import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final

from simulations.bench.docker_sandbox import why_no_engine
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.deploy import idle_projects, large_inputs, parts, source_change
from simulations.bench.system.deploy.clusters import Cluster, OrcaCluster, OverlaySwarmCluster, SwarmCluster, clean
from simulations.bench.system.deploy.parts import HOSTS, RATE, Results, Users
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.engines import Docker, current_docker, old_docker
from tests.support.hosts.host import Host
from tests.support.hosts.network import Namespace

ORCA: Final = "Orca"
SWARM: Final = "Swarm"
OVERLAY: Final = "Swarm, overlay"
ENGINES: Final = "engines alone"
COMPOSE: Final = "Compose, one host"
DOCKER: Final = "Docker"
GOALS: Final = {
    ("create 10", SWARM): 1.0,
    ("create 50", SWARM): 1.0,
    ("create 50", OVERLAY): 1.0,
    ("create 50", ENGINES): 1.1,
    ("scale 1 to 20", SWARM): 1.0,
    ("100 services", SWARM): 0.5,
    ("update 10, 1 at a time", SWARM): 0.9,
    ("update 10, 5 at a time", SWARM): 0.7,
    ("update 10, 1 at a time, with a health check", SWARM): 0.8,
    (source_change.CHANGE, COMPOSE): 2.0,
    (large_inputs.SECOND_BUILD, DOCKER): 2.0,
    (large_inputs.BUILD_BESIDE, DOCKER): 2.0,
    ("host death, 10 replicas respond again", SWARM): 0.5,
    ("host death, last request failed", SWARM): 0.1,
    ("leader death, next service accepted", SWARM): 0.1,
}
"""Orca's goals, as a ratio to the time of a peer. No request may fail while a service is updated."""

Part = Callable[[Cluster, Sequence[Host], Users], Results]
Trial = Callable[[Sequence[Host], Users], Results]
"""One round of one contender, on empty hosts."""
Samples = dict[str, dict[str, list[float]]]
"""The result of each round, by row and contender."""


def _on(kind: Callable[[Sequence[Host]], Cluster], part: Part) -> Trial:
    return lambda hosts, users: part(kind(hosts), hosts, users)


def _against_swarm(part: Part) -> dict[str, Trial]:
    return {ORCA: _on(OrcaCluster, part), SWARM: _on(SwarmCluster, part)}


TRIALS: Final[dict[str, dict[str, Trial]]] = {
    "create": _against_swarm(parts.create) | {OVERLAY: _on(OverlaySwarmCluster, parts.create), ENGINES: parts.bare},
    "scale": _against_swarm(parts.scale),
    "services": _against_swarm(parts.services),
    "update": _against_swarm(parts.update),
    "source": {ORCA: _on(OrcaCluster, source_change.on_orca), COMPOSE: source_change.on_compose},
    "builds": {ORCA: large_inputs.builds_on_orca, DOCKER: large_inputs.builds_on_docker},
    "copies": {ORCA: large_inputs.copies_on_orca, DOCKER: large_inputs.copies_on_docker},
    "binds": {ORCA: large_inputs.binds_on_orca, DOCKER: large_inputs.binds_on_docker},
    "idle": {ORCA: idle_projects.on_orca, SWARM: idle_projects.on_swarm},
    "host-death": _against_swarm(parts.host_death),
    "leader-death": _against_swarm(parts.leader_death),
}
"""The contenders of each part."""


def _enter(host: Namespace) -> None:
    """Move this thread, and the threads it starts, into the network namespace of `host`."""
    with Path(f"/run/netns/{host.name}").open("rb") as namespace:
        os.setns(namespace, os.CLONE_NEWNET)


def _measure(chosen: Sequence[str], engine: Docker, rounds: int, rate: float) -> Samples:
    samples: Samples = defaultdict(lambda: defaultdict(list))
    with powered_off_cluster([engine] * HOSTS, is_on_disk=True, has_workstation="binds" in chosen) as bed:
        bed.provision(bed.hosts)
        _enter(bed.client)
        for part in chosen:
            for contender, trial in list(TRIALS[part].items()) * rounds:
                clean(bed.hosts)
                try:
                    results = trial(bed.hosts, Users(bed.client, rate))
                except TimeoutError as error:  # continue with the remaining measurements
                    print_progress(f"deploy: {contender}: {part}: {error}")
                    continue
                for row, result in results.items():
                    print_progress(f"deploy: {contender}: {row}: {result:.2f}")
                    samples[row][contender].append(result)
    return samples


def _lines(samples: Samples) -> Iterator[Measurement]:
    """Compare Orca with each peer. A row is left out unless both finished at least one round."""
    for row, by_contender in samples.items():
        if ORCA not in by_contender:
            continue
        is_count = row.endswith(", failed")
        summarize = sum if is_count else statistics.median
        must_not_fail = is_count and not row.startswith("host death")

        peers = [contender for contender in by_contender if contender != ORCA]
        for peer in peers:
            yield Measurement(
                bench="deploy",
                what=row,
                unit="requests" if is_count else "s",
                result=summarize(by_contender[ORCA]),
                limit=summarize(by_contender[peer]),
                limit_name=f"({peer})",
                goal=0 if must_not_fail else GOALS.get((row, peer)),
                is_goal_of_ratio=not is_count,
            )


def main() -> None:
    """Run the named parts, or all."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=tuple(TRIALS), default=[])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rate", type=float, default=RATE)
    parser.add_argument("--old-docker", action="store_true", help="use this machine's Docker instead of Docker 28")
    given = parser.parse_args()

    if reason := why_no_engine():
        print_progress(f"deploy: skipped: {reason}")
        return
    engine = old_docker() if given.old_docker else current_docker()
    show(_lines(_measure(given.only or list(TRIALS), engine, given.rounds, given.rate)))


if __name__ == "__main__":
    main()
