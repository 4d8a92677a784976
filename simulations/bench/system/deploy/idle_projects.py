"""Measure the CPU time that a node takes beside idle projects, and after projects were deleted."""

import statistics
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from simulations.bench.system.deploy.clusters import OrcaCluster, SwarmCluster
from simulations.bench.system.deploy.parts import Results, Users
from tests.support.hosts.host import Host
from tests.support.images import WEB_IMAGE

IDLE: Final = "CPU time of a node in 100 s, beside twelve idle projects"
DELETED: Final = "CPU time of a node in 100 s, after 35 projects were deleted"
_IDLE_COUNT: Final = 12
_DELETED_COUNT: Final = 35
_SETTLE_S: Final = 60.0
_MEASURED_S: Final = 60.0
_TICKS_PER_S: Final = 100
_ORCA_PROGRAMS: Final = ("orca", "python")
_PROJECT: Final = """
x-orca: {{failover: true}}
services:
  web:
    image: {image}
    command: httpd -f -p 80 -h /data
    init: true
    stop_grace_period: 1s
    volumes: ["data:/data"]
    x-orca: {{port: 80, domain: {name}.test}}
volumes: {{data: {{}}}}
"""


def on_orca(hosts: Sequence[Host], _users: Users) -> Results:
    """Count the daemon and its helpers. Each project has failover, and a deleted one keeps its history."""
    OrcaCluster(hosts)
    names = [f"idle{number}" for number in range(_DELETED_COUNT)]
    _deploy(hosts[0], names[:_IDLE_COUNT])
    results = {IDLE: _measure(hosts, _ORCA_PROGRAMS)}

    _deploy(hosts[0], names[_IDLE_COUNT:])
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: hosts[0].orca("down", name, "--volumes", "--yes").good(), names))
    return results | {DELETED: _measure(hosts, _ORCA_PROGRAMS)}


def on_swarm(hosts: Sequence[Host], _users: Users) -> Results:
    """Count the engine, which has Swarm's manager. It replicates no data, and keeps nothing of a deleted service."""
    cluster = SwarmCluster(hosts)
    results = {DELETED: _measure(hosts, ("dockerd",))}
    cluster.put_many(_IDLE_COUNT)
    return results | {IDLE: _measure(hosts, ("dockerd",))}


def _deploy(host: Host, names: Sequence[str]) -> None:
    for name in names:
        host.path(f"{name}.yaml").write_text(_PROJECT.format(image=WEB_IMAGE, name=name))
        host.orca("deploy", "--detach", f"--project={name}", f"{name}.yaml").good()
    for name in names:
        host.orca("deploy", f"--project={name}", f"{name}.yaml").good()


def _measure(hosts: Sequence[Host], programs: tuple[str, ...]) -> float:
    time.sleep(_SETTLE_S)
    before = [_cpu_s(host, programs) for host in hosts]
    time.sleep(_MEASURED_S)
    used_s = [_cpu_s(host, programs) - earlier_s for host, earlier_s in zip(hosts, before, strict=True)]
    return statistics.mean(used_s) * 100 / _MEASURED_S


def _cpu_s(host: Host, programs: tuple[str, ...]) -> float:
    """Return the time of the processes whose names start like one of `programs`, and of their finished children."""
    ticks = 0
    for line in host.run("sh", "-c", "cat /proc/[0-9]*/stat").out.splitlines():
        name, _, fields = line.partition("(")[2].rpartition(") ")
        if name.startswith(programs):
            ticks += sum(map(int, fields.split()[11:15]))
    return ticks / _TICKS_PER_S
