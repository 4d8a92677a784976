"""Break hosts, and undo it. Each fault is a method that takes the host and the step."""

import collections
import contextlib
import os
import signal
import time

from tests.support.apps.failover import MESH_PORT, gates_on, load_rules_without_orca
from tests.support.hosts.slowness import processes_of, slow_disk, starved_cpu
from tests.support.hosts.wall_clock import set_wall_clock
from tests.support.waiting import pause
from tests.system.chaos.schedule import SLOWNESSES

GOSSIP_PORT = "7946"
LARGE = ("-m", "length", "--length", "1401:65535")


def processes_named(host, name):
    """Return the processes of that name below the host's init."""
    return [pid for pid, found in processes_of(host).items() if found == name]


def _signal(processes, number):
    for pid in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Faults:
    """`affected` are the hosts that have had a fault since the last `heal`. On the `hung` ones, Postgres is stuck."""

    def __init__(self, cluster, history, announce_rollback):
        """`announce_rollback` is called with a host and the period that its disk has forgotten."""
        self._announce_rollback = announce_rollback
        self._snapshot_at = 0
        self.affected = set()
        self.hung = set()
        self.helpless = set()
        """The hosts whose daemon cannot stop a container."""
        self.kinds = []
        """Those of the faults since the last `heal`."""
        self.struck_at = 0
        self._cluster = cluster
        self._history = history
        self._undo = []
        self._kept_full = set()
        self._slowness = collections.defaultdict(contextlib.ExitStack)
        self._may_have_ended = set()

    def inject(self, host, step):
        self._history.note(f"fault: {step.kind} ({step.variant}) on {host.name}")
        self.affected.add(host)
        self.struck_at = time.time()
        self.kinds.append(step.kind)
        if step.kind in {"power", "daemon", "hung_daemon", "hung_disk", *SLOWNESSES}:
            self.helpless.add(host)
        if step.kind in {"power", "restored_disk"}:
            self._slowness[host].close()
        getattr(self, step.kind)(host, step.variant)

    def power(self, host, variant):
        self._may_have_ended.add(host)
        (host.shut_down if variant == "clean reboot" else host.cut_power)()
        if variant != "off":
            self._boot(host)
        else:
            self._undo.append(lambda: self._boot(host))

    def daemon(self, host, _):
        self._may_have_ended.add(host)
        host.kill()

    def hung_daemon(self, host, _):
        host.send(signal.SIGSTOP)
        self._undo.append(lambda: host.send(signal.SIGCONT))

    def dockerd(self, host, variant):
        if variant == "frozen":
            host.freeze_engine()
            self._undo.append(host.thaw_engine)
        else:
            (host.kill_engine if variant == "killed" else host.stop_engine)()
            self._undo.append(host.start_engine)

    def partition(self, host, variant):
        for other in self._cluster.others(host):
            if variant != "the other way":
                host.network.block("-s", other.address)
            if variant != "one way":
                other.network.block("-s", host.address)

    def large_packets(self, host, variant):
        for sender in self._cluster.live:  # a virtual link would otherwise carry many segments as one packet
            sender.network.run("ip", "link", "set", "eth0", "gso_max_segs", "1")
        for other in self._cluster.others(host):
            if variant != "outgoing":
                host.network.block("-s", other.address, *LARGE)
            if variant != "incoming":
                other.network.block("-s", host.address, *LARGE)

    def dead_mesh(self, host, _):
        """Gossip goes on but no connection works, as with a certificate that the peers reject."""
        host.network.block("-p", "tcp", "-m", "multiport", "--ports", MESH_PORT)

    def clock_step(self, host, days):
        set_wall_clock(host, int(days) * 86_400)
        self._undo.append(lambda: set_wall_clock(host, 0))

    def new_address(self, host, _):
        host.network.change_address()
        if host.workstation:
            host.workstation.write_names()

    def late_gossip(self, host, _):
        for protocol in ("tcp", "udp"):
            match = ("-p", protocol, "-m", "multiport", "--ports", GOSSIP_PORT)
            for other in self._cluster.others(host):
                host.network.block("-s", other.address, *match)
                other.network.block("-s", host.address, *match)

    def full_disk(self, host, variant):
        host.disk.fill()
        self._undo.append(host.disk.free)
        if variant == "kept full":
            self._kept_full.add(host)

    def maintain(self):
        """Take the space that a pool has given back to a disk that is kept full, as a runaway log would."""
        for host in self._kept_full:
            host.disk.refill()

    def hung_disk(self, host, _):
        self.hung.add(host)
        host.disk.freeze()
        self._undo.append(host.disk.thaw)

    def slow_disk(self, host, kib_per_s):
        self._slowness[host].enter_context(slow_disk(host, int(kib_per_s) * 1024))

    def starved_cpu(self, host, percent):
        self._slowness[host].enter_context(starved_cpu(host, int(percent)))

    def paused_gate(self, host, _):
        """A host has a gate only while it has output to hold or a port to serve."""
        gates = gates_on(host)
        self._history.note(f"  {host.name} has {len(gates)} gates")
        _signal(gates, signal.SIGSTOP)
        self._undo.append(lambda: _signal(gates_on(host), signal.SIGCONT))

    def old_firewall_rules(self, host, _):
        """Nothing undoes this but the node itself."""
        load_rules_without_orca(host)

    def hung_databases(self, host, _):
        self.hung.add(host)
        processes = processes_named(host, "postgres")
        _signal(processes, signal.SIGSTOP)
        self._undo.append(lambda: _signal(processes_named(host, "postgres"), signal.SIGCONT))

    def blip(self, host, seconds):
        host.network.unplug()
        pause(float(seconds))
        host.network.plug()

    def snapshot(self, host, _):
        self._snapshot_at = time.time()
        host.disk.take_snapshot()
        pause(5)

    def restored_disk(self, host, _):
        """Follows a snapshot of that host."""
        self._may_have_ended.add(host)
        host.cut_power()
        self._announce_rollback(host, self._snapshot_at, time.time())
        host.disk.restore_snapshot()
        self._boot(host)

    def heal(self):
        """Undo every fault, and wait for the members. A daemon that exited without being killed fails the run."""
        self.end_slowness()
        for host in self._cluster.hosts:
            host.network.unblock()
        while self._undo:
            self._undo.pop()()
        self.hung.clear()
        self.helpless.clear()
        self._kept_full.clear()
        for host in self._may_have_ended:
            if host.has_ended:
                host.spawn("up")
        self._may_have_ended.clear()
        self._cluster.wait_for_members()
        self.affected.clear()
        self.kinds.clear()

    def end_slowness(self):
        """Lift the limits, which would outlast the hosts."""
        for limits in self._slowness.values():
            limits.close()

    @staticmethod
    def _boot(host):
        host.boot()
        host.wait_engine()
        host.spawn("up")
