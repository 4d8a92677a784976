"""Measure the CPU time that a node takes beside twelve idle projects."""

import statistics
import time
from collections.abc import Sequence
from typing import Final

from simulations.bench.system.deploy.clusters import OrcaCluster, SwarmCluster
from simulations.bench.system.deploy.parts import Results, Users
from tests.support.hosts.host import Host
from tests.support.images import WEB_IMAGE

ROW: Final = "CPU time of a node in 100 s, beside twelve idle projects"
_PROJECTS: Final = 12
_SETTLE_S: Final = 60.0
_MEASURED_S: Final = 50.0
_TICKS_PER_S: Final = 100
_PROJECT: Final = """
x-orca: {{failover: true}}
services:
  web:
    image: {image}
    command: httpd -f -p 80 -h /data
    init: true
    volumes: ["data:/data"]
    x-orca: {{port: 80, domain: {name}.test}}
volumes: {{data: {{}}}}
"""


def on_orca(hosts: Sequence[Host], _users: Users) -> Results:
    """Count the daemon and its helpers. Each project has failover."""
    OrcaCluster(hosts)
    for name in (f"idle{number}" for number in range(_PROJECTS)):
        hosts[0].path(f"{name}.yaml").write_text(_PROJECT.format(image=WEB_IMAGE, name=name))
        hosts[0].orca("deploy", "--detach", f"--project={name}", f"{name}.yaml").good()
    hosts[0].orca("deploy", f"--project={name}", f"{name}.yaml").good()
    return _measure(hosts, ("orca", "python"))


def on_swarm(hosts: Sequence[Host], _users: Users) -> Results:
    """Count the engine, which has Swarm's manager. It replicates no data."""
    SwarmCluster(hosts).put_many(_PROJECTS)
    return _measure(hosts, ("dockerd",))


def _measure(hosts: Sequence[Host], programs: tuple[str, ...]) -> Results:
    time.sleep(_SETTLE_S)
    before = [_cpu_s(host, programs) for host in hosts]
    time.sleep(_MEASURED_S)
    used_s = [_cpu_s(host, programs) - earlier_s for host, earlier_s in zip(hosts, before, strict=True)]
    return {ROW: statistics.mean(used_s) * 100 / _MEASURED_S}


def _cpu_s(host: Host, programs: tuple[str, ...]) -> float:
    """Return the time of the processes whose names start like one of `programs`, and of their finished children."""
    ticks = 0
    for line in host.run("sh", "-c", "cat /proc/[0-9]*/stat").out.splitlines():
        name, _, fields = line.partition("(")[2].rpartition(") ")
        if name.startswith(programs):
            ticks += sum(map(int, fields.split()[11:15]))
    return ticks / _TICKS_PER_S
