"""Compare Orca with Docker Swarm on three hosts.

Usage: `python -m simulations.bench.system.swarm [--only PART]...`.

The hosts are namespaces on this machine, each with its own engine. For each part, an Orca cluster is created, measured
and removed, then a Swarm cluster on the same engines. They run minutes apart, never together. See
`simulations.bench.system.swarm_clusters` for how each is configured. All hosts share this machine's cores, and
container starts are CPU-heavy, so the control plane matters less in the first four parts than in the last two.

- `create`: request 10, then 50 replicas, until each has responded to a client. A second baseline times the engines
  alone starting the same containers as Orca.
- `scale`: from 1 to 20 replicas, until all have responded.
- `services`: create 100 single-replica services in sequence, until the engines run them all.
- `update`: a start-first update of ten replicas, until only new ones run; one at a time (the default of both) and five
  at a time. Clients send 200 requests per second (`--rate`), each on a new connection. A request fails unless it gets
  status 200 within 2 s.
- `host-death`: a host other than the leader loses power. Timed until ten replicas on the others have responded, and
  until the last failed request to the two remaining proxies, or to the tasks that Swarm lists.
- `leader-death`: the leader loses power. Timed until a survivor accepts a new service, with 2 s per attempt.

`GOALS` has the target ratios to Swarm. No request may fail during an update.
"""

import argparse
import ctypes
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final, NamedTuple

from simulations.bench.docker_sandbox import until, why_no_engine
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.swarm_clusters import (
    PROBED,
    REQUEST_TIMEOUT_S,
    Cluster,
    OrcaCluster,
    SwarmCluster,
    clean,
    start_bare,
    until_changed,
    versions,
)
from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.engines import old_docker
from tests.support.hosts.host import Host
from tests.support.hosts.network import Namespace
from tests.support.load import Load, constant_load

HOSTS: Final = 3
REPLICAS: Final = 10
SIZES: Final = (10, 50)
UPDATES: Final = ((2, 1), (3, 5), (PROBED, 1))
"""The version of each update, and the replicas that it replaces at a time."""
RATE: Final = 200.0
SETTLE_S: Final = 1.0
"""Clients continue this long after an operation, to catch late failures."""
TIMEOUT_S: Final = 120.0
_CLONE_NEWNET: Final = 0x40000000


class Users(NamedTuple):
    """The clients' host and their requests per second."""

    host: Namespace
    rate: float


Results = dict[str, float]
"""Results by row name, in seconds, or in requests for the failure counts."""
GOALS: Final = {
    "create 10": 1.0,
    "create 50": 1.0,
    "scale 1 to 20": 1.0,
    "100 services": 0.5,
    "update 10, 1 at a time": 1.0,
    "update 10, 5 at a time": 0.7,
    "update 10, 1 at a time, with a health check": 0.6,
    "host death, 10 replicas respond again": 0.5,
    "host death, last request failed": 0.1,
    "leader death, next service accepted": 0.1,
}
"""Goals as a ratio to Swarm's time."""


def _wait_all_respond(cluster: Cluster, wanted: int) -> None:
    seen: set[str] = set()

    def look() -> bool:
        cluster.decode_responses(seen)
        return len(seen) >= wanted

    until(look, f"{wanted} replicas respond", timeout_s=TIMEOUT_S, pause_s=0.01)


def _wait_all_running(hosts: Sequence[Host], version: int, replicas: int = REPLICAS) -> None:
    what = f"only replicas of version {version} run"
    until(lambda: versions(hosts) == {version: replicas}, what, timeout_s=TIMEOUT_S, pause_s=0.1)


def create(cluster: Cluster, hosts: Sequence[Host], _users: Users, sizes: Sequence[int] = SIZES) -> Results:
    """Create each number of replicas on empty hosts."""
    found = {}
    for replicas in sizes:
        began = time.monotonic()
        with until_changed(hosts, replicas):  # earlier requests would only take CPU from the engines
            cluster.put(1, replicas)
        _wait_all_respond(cluster, replicas)
        found[f"create {replicas}"] = time.monotonic() - began
        cluster.remove()
    return found


def scale(cluster: Cluster, hosts: Sequence[Host], _users: Users) -> Results:
    """Scale from 1 replica to 20."""
    cluster.put(1, 1)
    _wait_all_respond(cluster, 1)
    began = time.monotonic()
    cluster.put(1, 20)
    _wait_all_running(hosts, 1, 20)
    _wait_all_respond(cluster, 20)
    return {"scale 1 to 20": time.monotonic() - began}


def services(cluster: Cluster, hosts: Sequence[Host], _users: Users) -> Results:
    """Create 100 services of one replica each."""
    began = time.monotonic()
    cluster.put_many(100)
    until(lambda: versions(hosts) == {1: 100}, "100 services run", timeout_s=TIMEOUT_S, pause_s=0.5)
    return {"100 services": time.monotonic() - began}


def client_load(users: Users, urls: Sequence[str]) -> AbstractContextManager[Load]:
    """Request `urls` in turn during the block."""
    return constant_load(users.host.command(), urls, 1 / users.rate, REQUEST_TIMEOUT_S)


def update(
    cluster: Cluster, hosts: Sequence[Host], users: Users, updates: Sequence[tuple[int, int]] = UPDATES
) -> Results:
    """Run the updates under load."""
    cluster.put(1, REPLICAS)
    _wait_all_respond(cluster, REPLICAS)
    time.sleep(2 * SETTLE_S)  # until the first rollout is complete
    found = {}
    for version, at_once in updates:
        what = f"update {REPLICAS}, {at_once} at a time" + (", with a health check" if version == PROBED else "")
        with cluster.users() as urls, client_load(users, urls) as load:
            began = time.monotonic()
            with until_changed(hosts, 2 * REPLICAS):
                cluster.put(version, REPLICAS, at_once)
            _wait_all_running(hosts, version)
            found[what] = time.monotonic() - began
            time.sleep(SETTLE_S)
        found[f"{what}, failed"] = count_failures(cluster.name, load)
    return found


def host_death(cluster: Cluster, hosts: Sequence[Host], users: Users) -> Results:
    """Cut the power of a host that is neither the leader nor the source of the task list."""
    cluster.put(1, REPLICAS)
    _wait_all_respond(cluster, REPLICAS)
    leader = cluster.leader()
    lost = next(one for one in reversed(hosts) if one is not leader)
    with cluster.users(without=lost) as urls, client_load(users, urls) as load:
        time.sleep(SETTLE_S)
        began = time.monotonic()
        lost.cut_power()
        _wait_all_respond(cluster, REPLICAS)
        moved_s = time.monotonic() - began
        time.sleep(SETTLE_S)
    last = max((one.at for one in load.failures(after=began)), default=began)
    return {
        "host death, 10 replicas respond again": moved_s,
        "host death, last request failed": last - began,
        "host death, failed": count_failures(cluster.name, load),
    }


def leader_death(cluster: Cluster, _hosts: Sequence[Host], _users: Users) -> Results:
    """Cut the power of the leader of an idle cluster."""
    until(lambda: cluster.accepts(0), "a service is accepted", timeout_s=TIMEOUT_S)
    leader = cluster.leader()
    began = time.monotonic()
    leader.cut_power()
    until(lambda: cluster.accepts(1), "a service is accepted by another leader", timeout_s=TIMEOUT_S)
    return {"leader death, next service accepted": time.monotonic() - began}


ENGINES: Final = "engines"
GOAL_ENGINES: Final = 1.05
PARTS: Final[dict[str, Callable[[Cluster, Sequence[Host], Users], Results]]] = {
    "create": create,
    "scale": scale,
    "services": services,
    "update": update,
    "host-death": host_death,
    "leader-death": leader_death,
}


def count_failures(name: str, load: Load) -> float:
    """Print why requests failed, and return their number."""
    failures = load.failures()
    for wrong in sorted({one.wrong for one in failures})[:3]:
        print_progress(f"{name}: a request failed: {wrong}")
    print_progress(f"{name}: {len(load.asked)} requests, {len(failures)} failed")
    return len(failures)


def enter(host: Namespace) -> None:
    """Move this thread, and the threads it starts, into the network namespace of `host`."""
    with Path(f"/run/netns/{host.name}").open("rb") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter the network namespace of {host.name}")


def _is_count(what: str) -> bool:
    return what.endswith("failed") and what not in GOALS


def _measure(parts: Sequence[str], rate: float) -> dict[str, dict[str, Results]]:
    """Run the parts and return the results by part and cluster."""
    found: dict[str, dict[str, Results]] = {part: {} for part in parts}
    with powered_off_cluster([old_docker()] * HOSTS, is_on_disk=True) as bed:
        hosts, host = bed.hosts, bed.client
        bed.provision(hosts)
        enter(host)
        for part in parts:
            for kind in (OrcaCluster, SwarmCluster):
                clean(hosts)
                cluster: Cluster = kind(hosts)
                try:
                    found[part][cluster.name] = PARTS[part](cluster, hosts, Users(host, rate))
                except TimeoutError as error:  # continue with the remaining measurements
                    print_progress(f"swarm: {part}, {cluster.name}: {error}")
            if part == "create":
                found[part][ENGINES] = bare(hosts, SIZES)
    return found


def bare(hosts: Sequence[Host], sizes: Sequence[int]) -> Results:
    """Start each number of containers on empty engines, without an orchestrator."""
    found = {}
    for replicas in sizes:
        clean(hosts)
        found[f"create {replicas}"] = start_bare(hosts, replicas)
    return found


def _lines(ours: Results, theirs: Results, engines: Results) -> list[Measurement]:
    lines = [
        Measurement(
            bench="swarm",
            what=what,
            unit="s",
            result=ours[what],
            limit=limit,
            limit_name="(engines alone)",
            goal=GOAL_ENGINES,
        )
        for what, limit in engines.items()
        if what in ours
    ]
    for what, result in ours.items():
        is_count = _is_count(what)
        lines.append(
            Measurement(
                bench="swarm",
                what=what,
                unit="requests" if is_count else "s",
                result=result,
                limit=theirs.get(what),
                limit_name="(Swarm)",
                goal=0 if is_count and what.startswith("update") else GOALS.get(what),
                is_goal_of_ratio=not is_count,
            )
        )
    return lines


def main(only: Sequence[str] = (), rate: float = RATE) -> list[Measurement]:
    """Run the named parts, or all."""
    reason = why_no_engine()
    if reason:
        print_progress(f"swarm: skipped: {reason}")
        return []
    lines = []
    for by in _measure(only or list(PARTS), rate).values():
        lines += _lines(by.get("orca", {}), by.get("swarm", {}), by.get(ENGINES, {}))
    return lines


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=tuple(PARTS), default=[])
    parser.add_argument("--rate", type=float, default=RATE)
    given = parser.parse_args()
    show(main(given.only, given.rate))
    sys.exit(0)
