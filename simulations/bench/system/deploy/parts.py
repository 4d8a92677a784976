"""The parts that run on both Orca and Swarm. The program's `--help` says what each measures."""

import time
from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Final, NamedTuple

from simulations.bench.docker_sandbox import until
from simulations.bench.report import print_progress
from simulations.bench.system.deploy.clusters import (
    PROBED,
    REQUEST_TIMEOUT_S,
    Cluster,
    clean,
    start_bare,
    until_changed,
    versions,
)
from tests.support.hosts.host import Host
from tests.support.hosts.network import Namespace
from tests.support.load import Load, constant_load

HOSTS: Final = 3
REPLICAS: Final = 10
SIZES: Final = (1, 10, 50)
UPDATES: Final = ((2, 1), (3, 5), (PROBED, 1))
"""The version of each update, and the replicas that it replaces at a time."""
RATE: Final = 200.0
SETTLE_S: Final = 1.0
"""Clients continue this long after an operation, to catch late failures."""
TIMEOUT_S: Final = 120.0


class Users(NamedTuple):
    """The clients' host and their requests per second."""

    host: Namespace
    rate: float


Results = dict[str, float]
"""Results by row name, in seconds, or in requests for the failure counts."""


def _wait_all_respond(cluster: Cluster, wanted: int) -> None:
    seen: set[str] = set()

    def look() -> bool:
        cluster.decode_responses(seen)
        return len(seen) >= wanted

    until(look, f"{wanted} replicas respond", timeout_s=TIMEOUT_S, pause_s=0.01)


def _wait_all_running(hosts: Sequence[Host], version: int, replicas: int = REPLICAS) -> None:
    what = f"only replicas of version {version} run"
    until(lambda: versions(hosts) == {version: replicas}, what, timeout_s=TIMEOUT_S, pause_s=0.1)


def create(cluster: Cluster, hosts: Sequence[Host], _users: Users) -> Results:
    """Create each number of replicas on empty hosts."""
    found = {}
    for replicas in SIZES:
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


def update(cluster: Cluster, hosts: Sequence[Host], users: Users) -> Results:
    """Run the updates under load."""
    cluster.put(1, REPLICAS)
    _wait_all_respond(cluster, REPLICAS)
    time.sleep(2 * SETTLE_S)  # until the first rollout is complete
    found = {}
    for version, at_once in UPDATES:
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


def count_failures(name: str, load: Load) -> float:
    """Print why requests failed, and return their number."""
    failures = load.failures()
    for wrong in sorted({one.wrong for one in failures})[:3]:
        print_progress(f"{name}: a request failed: {wrong}")
    print_progress(f"{name}: {len(load.asked)} requests, {len(failures)} failed")
    return len(failures)


def bare(hosts: Sequence[Host], _users: Users) -> Results:
    """Start each number of containers on empty engines, without an orchestrator."""
    found = {}
    for replicas in SIZES:
        clean(hosts)
        found[f"create {replicas}"] = start_bare(hosts, replicas)
    return found
