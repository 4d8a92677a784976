"""Strike the host that has both primaries and both Raft leaders, while a client on another host writes to each."""

import contextlib
import itertools
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from importlib.util import find_spec
from pathlib import Path
from typing import NamedTuple

from simulations.bench.system.postgres import patroni
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.postgres_client import CLIENT, deploy, remove
from tests.support.hosts.registry import PGDATA

LIMIT_S = 45
"""A fault is undone after this long, even if writes have not resumed."""
BLIP_S = 5
SERVICE = "faults/db"
DISKS = ("/disk/orca", patroni.DISK)
WRITER = Path(find_spec("simulations.bench.system.postgres.writer_program").origin).read_text()


class Writer:
    """`rows` has the time of each acknowledgement."""

    def __init__(self, command):
        self.rows = {}
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for at, row in map(str.split, self._process.stdout):
            self.rows[row] = float(at)

    def is_steady(self, since):
        """Return whether it has been writing for the last three seconds, all of them after `since`."""
        now, times = time.time(), list(self.rows.values())
        return now - 3 > since and all(any(0 <= now - second - at < 1 for at in times) for second in range(3))

    def longest_pause_s(self, since):
        times = sorted(at for at in [*self.rows.values(), time.time()] if at > since - 0.5)
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def close(self):
        self._process.stdin.close()
        self._process.wait()


class Site:
    """Both databases, each with a file system of its own on every host."""

    def __init__(self, cluster):
        self.cluster, self.patroni = cluster, patroni.Patroni(cluster.hosts)
        for host in cluster.hosts:
            self._mount_disks(host)
            self.patroni.start(host)
        database = {
            "image": "postgres:15",
            "environment": {"POSTGRES_HOST_AUTH_METHOD": "trust"},
            "volumes": [f"{DISKS[0]}/data:{PGDATA}"],
            "x-orca": {"postgres": {"standbys": 2}},
        }
        deploy(
            cluster, "faults", {"db": database, "client": {**CLIENT, "restart": "always", "deploy": {"mode": "global"}}}
        )

    def close(self):
        for host in self.cluster.live:
            self.patroni.stop(host)
        remove(self.cluster, SERVICE, "faults/client")

    def trial(self, fault):
        """Return the longest pauses of Orca and Patroni. Neither may lose an acknowledged row."""
        self._settle()
        victim = self.cluster.leader()
        self.cluster.orca("switchover", SERVICE, "--to", victim.name)
        self.patroni.lead_on(victim)
        self._settle()
        client = self.cluster.others(victim)[0]
        in_container = ("docker", "exec", "-i", *client.container_ids("faults/client"))
        writers = (
            Writer(client.inside(*in_container, "python3", "-c", WRITER, "db")),
            Writer(client.inside("/usr/bin/python3", "-c", WRITER, *(host.address for host in self.cluster.hosts))),
        )
        wait_for(lambda: all(writer.is_steady(0) for writer in writers), "both databases accept writes")
        began = time.time()
        with fault.cause(self, victim):
            # Some faults stop writes only after a while, or a second time.
            while time.time() < began + LIMIT_S and not all(one.is_steady(began + fault.watch_s) for one in writers):
                time.sleep(0.2)
            pauses = [writer.longest_pause_s(began) for writer in writers]
            for writer in writers:
                writer.close()
        self._settle()
        psql = ("-U", "postgres", "-Atc", "select id from rows")
        stored = client.run(*in_container, "psql", "-h", "db", *psql).good().out.split()
        stored += (
            client.run(str(patroni.PROGRAMS / "psql"), "-h", self.patroni.settle()["Leader"].address, *psql)
            .good()
            .out.split()
        )
        assert not [row for writer in writers for row in writer.rows.keys() - set(stored)], "rows are lost"
        return pauses

    def power_on(self, host):
        host.boot()
        self._mount_disks(host)
        host.wait_engine()
        host.spawn("up")
        self.patroni.start(host)
        self.cluster.wait_for_members()

    def _settle(self):
        def is_settled():
            view = self.cluster.service(SERVICE).get("postgres")
            return view and not view["problem"] and sum(one["is_synchronous"] for one in view["members"]) == 2

        wait_for(is_settled, "Orca has two standbys")
        self.cluster.ready_replicas(SERVICE)
        self.patroni.settle()

    @staticmethod
    def _mount_disks(host):
        for disk in DISKS:
            create = f"mkdir -p {disk}; truncate -s 2G {disk}.img; mkfs.ext4 -q -m 0 {disk}.img"
            host.run("sh", "-ec", f"if ! test -e {disk}.img; then {create}; fi; mount -o loop {disk}.img {disk}").good()
        host.run("mkdir", "-p", f"{DISKS[0]}/data").good()


@contextlib.contextmanager
def _power_cut(site, host):
    host.cut_power()
    yield
    site.power_on(host)


@contextlib.contextmanager
def _clean_reboot(site, host):
    with host.showing_shutdown(), ThreadPoolExecutor(1) as pool:
        stopped = pool.submit(site.patroni.stop, host)
        host.stop_daemon()
        stopped.result()
    host.shut_down()
    yield
    site.power_on(host)


@contextlib.contextmanager
def _blip(_, host):
    host.network.unplug()
    time.sleep(BLIP_S)
    host.network.plug()
    yield


@contextlib.contextmanager
def _switchover(site, _):
    with ThreadPoolExecutor(1) as pool:
        switched = pool.submit(site.patroni.switch_over, site.patroni.settle())
        site.cluster.orca("switchover", SERVICE)
        switched.result()
    yield


def _commands(begin, end):
    """Return a fault that runs one shell command, and later another. `$disks` are the two mount points."""

    @contextlib.contextmanager
    def cause(site, host):
        host.run("sh", "-ec", f"disks='{' '.join(DISKS)}'; {begin}").good()
        try:
            yield
        finally:
            host.run("sh", "-c", f"disks='{' '.join(DISKS)}'; {end}")
        site.patroni.start(host)

    return cause


class Fault(NamedTuple):
    cause: Callable
    goal_s: float
    watch_s: float = 8


_FILL = "fallocate -l $(df --output=avail -B1 $disk | tail -n 1) $disk/filler || true; ! cat /dev/zero >>$disk/filler"
FAULTS = {
    "power-cut": Fault(_power_cut, 7),
    "hung-disk": Fault(
        _commands("for disk in $disks; do fsfreeze -f $disk; done", "for disk in $disks; do fsfreeze -u $disk; done"),
        30,
    ),
    "hung-processes": Fault(_commands("pkill -STOP --exact postgres", "pkill -CONT --exact postgres"), 30),
    "full-disk": Fault(
        _commands(f"for disk in $disks; do {_FILL}; done", "for disk in $disks; do rm $disk/filler; done"), 30, 25
    ),
    "clean-reboot": Fault(_clean_reboot, 3),
    "blip": Fault(_blip, BLIP_S + 2, 20),
    "switchover": Fault(_switchover, 3),
}
