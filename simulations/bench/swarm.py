"""Against Docker Swarm on three computers: `python -m simulations.bench.swarm [--only PART]... [--rate N]`.

The computers are namespaces of this one, each with an engine of its own. For each part a cluster of Orca is made on
them, used and taken away, and then one of Swarm on the same engines, so both are measured within minutes of each other
and neither runs beside the other. How each of them is used, and what is spared Swarm, stands in
`simulations.bench.swarm_clusters`. All of it shares the cores of this computer, where starting a container costs a
quarter of a second of processor time: what is decided, and how long nobody decides, weighs less in the first four
parts than in the last two.

- `create`: from the request for 10 and for 50 copies until each has answered a user; and beside both, the engines
  alone: until the very containers that Orca asks for have started.
- `scale`: from 1 to 20, until all have answered.
- `services`: a hundred of one copy each, created one after the other, until the engines run all.
- `update`: from the request until ten new copies run and no old one, new ones first; one at a time, which is the
  default of both, and five at a time. Users ask 200 times a second meanwhile (`--rate`), each on a connection of its
  own; a request has failed that has no answer with status 200 within 2 s.
- `host-death`: a computer that does not lead loses its power. Until ten copies on the others have answered, and until
  the last request failed of those that go to the proxies of the other two, or to the tasks that Swarm lists.
- `leader-death`: the one that leads does. Until a survivor accepts a new service; each try is given 2 s.

What it said on two quiet cores of an AMD EPYC (engine 20.10), in seconds, one go each:

===========================================  =====  =====  =====  ====  =============
what                                          Orca  Swarm  ratio  goal  engines alone
===========================================  =====  =====  =====  ====  =============
create 10                                      3.4    2.4   1.46     1            2.7
create 50                                     15.5    9.7   1.60     1           13.0
scale 1 to 20                                  6.6    4.4   1.50     1
100 services                                  25.6   21.2   1.21   0.5
update 10, 1 at a time                        17.3    8.0   2.18   0.7
update 10, 5 at a time                         6.8    4.2   1.61   0.7
update 10, 1 at a time, with a health check    7.8    7.3   1.07   0.7
host death, 10 copies answer again             6.6   15.7   0.42   0.5
host death, last request failed                  0    9.8      0   0.1
leader death, next service accepted            1.1   14.1   0.08   0.1
===========================================  =====  =====  =====  ====  =============

Orca is quicker where something dies and slower where containers start. Its copies are on a network of their project,
where they find each other by name; Swarm's here are on none, and so Swarm is faster even than the engines alone with
Orca's containers. A copy without a health check has to stay up for a second before it replaces another, which is ten
of the 17 seconds. No update failed a request; the death of a host failed none for Orca, and 592 of 3,533 for Swarm. In
another go the leader's death took Orca 2.5 s and Swarm 10.1.
"""

import argparse
import ctypes
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final, NamedTuple

from simulations.bench.report import Line, say, show
from simulations.bench.sandbox import until, why_no_engine
from simulations.bench.swarm_clusters import (
    ASK_S,
    PROBED,
    Cluster,
    OrcaCluster,
    SwarmCluster,
    clean,
    start_bare,
    versions,
)
from tests.cluster.load import Load, constant_load
from tests.cluster.machines import Machine, machines
from tests.cluster.namespaces import Host

HOSTS: Final = 3
COPIES: Final = 10
RATE: Final = 200.0
SETTLE_S: Final = 1.0
"""Users go on for so long after all is done: what fails late is seen too."""
PATIENCE_S: Final = 120.0
_CLONE_NEWNET: Final = 0x40000000


class Users(NamedTuple):
    """Where they sit, and how often they ask, a second."""

    host: Host
    rate: float


Figures = dict[str, float]
"""What was measured: by its name in the table, in seconds or, where that ends in "failed", in requests."""
GOALS: Final = {
    "create 10": 1.0,
    "create 50": 1.0,
    "scale 1 to 20": 1.0,
    "100 services": 0.5,
    "update 10, 1 at a time": 0.7,
    "update 10, 5 at a time": 0.7,
    "update 10, 1 at a time, with a health check": 0.7,
    "host death, 10 copies answer again": 0.5,
    "host death, last request failed": 0.1,
    "leader death, next service accepted": 0.1,
}
"""Of Swarm's time."""


def _all_answer(cluster: Cluster, wanted: int) -> None:
    seen: set[str] = set()

    def look() -> bool:
        cluster.answers(seen)
        return len(seen) >= wanted

    until(look, f"{wanted} copies answer", timeout_s=PATIENCE_S, pause_s=0.05)


def _all_run(machines: Sequence[Machine], version: int, copies: int = COPIES) -> None:
    what = f"only copies of version {version} run"
    until(lambda: versions(machines) == {version: copies}, what, timeout_s=PATIENCE_S, pause_s=0.1)


def create(cluster: Cluster, machines: Sequence[Machine], _users: Users) -> Figures:
    """Ten on empty computers, and fifty after them."""
    found = {}
    for replicas in (10, 50):
        began = time.monotonic()
        cluster.put(1, replicas)
        _all_run(machines, 1, replicas)  # asking before that would only take the cores from the engines
        _all_answer(cluster, replicas)
        found[f"create {replicas}"] = time.monotonic() - began
        cluster.remove()
    return found


def scale(cluster: Cluster, machines: Sequence[Machine], _users: Users) -> Figures:
    """One copy becomes twenty."""
    cluster.put(1, 1)
    _all_answer(cluster, 1)
    began = time.monotonic()
    cluster.put(1, 20)
    _all_run(machines, 1, 20)
    _all_answer(cluster, 20)
    return {"scale 1 to 20": time.monotonic() - began}


def services(cluster: Cluster, machines: Sequence[Machine], _users: Users) -> Figures:
    """A hundred, of one copy each."""
    began = time.monotonic()
    cluster.put_many(100)
    until(lambda: versions(machines) == {1: 100}, "100 services run", timeout_s=PATIENCE_S, pause_s=0.5)
    return {"100 services": time.monotonic() - began}


def _asked_by(users: Users, urls: Sequence[str]) -> AbstractContextManager[Load]:
    return constant_load(users.host.command(), urls, 1 / users.rate, ASK_S)


def update(cluster: Cluster, machines: Sequence[Machine], users: Users) -> Figures:
    """Three updates under load."""
    cluster.put(1, COPIES)
    _all_answer(cluster, COPIES)
    found = {}
    for version, at_once in ((2, 1), (3, 5), (PROBED, 1)):
        what = f"update {COPIES}, {at_once} at a time" + (", with a health check" if version == PROBED else "")
        with cluster.users() as urls, _asked_by(users, urls) as load:
            began = time.monotonic()
            cluster.put(version, COPIES, at_once)
            _all_run(machines, version)
            found[what] = time.monotonic() - began
            time.sleep(SETTLE_S)
        found[f"{what}, failed"] = _failed(cluster, load)
    return found


def host_death(cluster: Cluster, machines: Sequence[Machine], users: Users) -> Figures:
    """Not the leader's, and not the one that is asked for the list of tasks."""
    cluster.put(1, COPIES)
    _all_answer(cluster, COPIES)
    leader = cluster.leader()
    lost = next(one for one in reversed(machines) if one is not leader)
    with cluster.users(without=lost) as urls, _asked_by(users, urls) as load:
        time.sleep(SETTLE_S)
        began = time.monotonic()
        lost.cut_power()
        _all_answer(cluster, COPIES)
        moved_s = time.monotonic() - began
        time.sleep(SETTLE_S)
    last = max((one.at for one in load.failures(after=began)), default=began)
    return {
        "host death, 10 copies answer again": moved_s,
        "host death, last request failed": last - began,
        "host death, failed": _failed(cluster, load),
    }


def leader_death(cluster: Cluster, _machines: Sequence[Machine], _users: Users) -> Figures:
    """Nothing else runs."""
    until(lambda: cluster.accepts(0), "a service is accepted", timeout_s=PATIENCE_S)
    leader = cluster.leader()
    began = time.monotonic()
    leader.cut_power()
    until(lambda: cluster.accepts(1), "a service is accepted by another leader", timeout_s=PATIENCE_S)
    return {"leader death, next service accepted": time.monotonic() - began}


ENGINES: Final = "engines"
GOAL_ENGINES: Final = 1.1
PARTS: Final[dict[str, Callable[[Cluster, Sequence[Machine], Users], Figures]]] = {
    "create": create,
    "scale": scale,
    "services": services,
    "update": update,
    "host-death": host_death,
    "leader-death": leader_death,
}


def _failed(cluster: Cluster, load: Load) -> float:
    failures = load.failures()
    for wrong in sorted({one.wrong for one in failures})[:3]:
        say(f"swarm: {cluster.name}: a request failed: {wrong}")
    say(f"swarm: {cluster.name}: {len(load.asked)} requests, {len(failures)} failed")
    return len(failures)


def _enter(host: Host) -> None:
    """From now on this thread, and those that it starts, have the network of `host`."""
    with Path(f"/run/netns/{host.name}").open("rb") as namespace:
        if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), _CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter the network of {host.name}")


def _measure(parts: Sequence[str], rate: float) -> dict[str, dict[str, Figures]]:
    """By part and cluster."""
    found: dict[str, dict[str, Figures]] = {part: {} for part in parts}
    with machines(HOSTS) as (computers, host):
        _enter(host)
        for part in parts:
            for kind in (OrcaCluster, SwarmCluster):
                clean(computers)
                cluster: Cluster = kind(computers)
                try:
                    found[part][cluster.name] = PARTS[part](cluster, computers, Users(host, rate))
                except TimeoutError as error:  # the others are worth measuring all the same
                    say(f"swarm: {part}, {cluster.name}: {error}")
                    continue
                for what, value in found[part][cluster.name].items():
                    say(f"swarm: {cluster.name}: {what}: {value:.2f}")
            if part == "create":
                found[part][ENGINES] = _bare(computers)
    return found


def _bare(computers: Sequence[Machine]) -> Figures:
    found = {}
    for replicas in (10, 50):
        clean(computers)
        found[f"create {replicas}"] = start_bare(computers, replicas)
        say(f"swarm: engines alone: create {replicas}: {found[f'create {replicas}']:.2f}")
    return found


def _lines(ours: Figures, theirs: Figures, engines: Figures) -> list[Line]:
    lines = [
        Line(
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
        is_count = what.endswith("failed") and what not in GOALS
        lines.append(
            Line(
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


def main(only: Sequence[str] = (), rate: float = RATE) -> list[Line]:
    """All parts, or those named."""
    reason = why_no_engine()
    if reason:
        say(f"swarm: left out: {reason}")
        return []
    lines = []
    for by in _measure(only or tuple(PARTS), rate).values():
        lines += _lines(by.get("orca", {}), by.get("swarm", {}), by.get(ENGINES, {}))
    return lines


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", action="append", choices=tuple(PARTS), default=[])
    parser.add_argument("--rate", type=float, default=RATE)
    given = parser.parse_args()
    show(main(given.only, given.rate))
    sys.exit(0)
