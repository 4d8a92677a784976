"""Break hosts, and undo it. Each fault is a method that takes the host and the step."""

import contextlib
import os
import signal
import subprocess

from tests.support.waiting import until

DISK_SIZE = "3g"
GOSSIP_PORT = "7946"


@contextlib.contextmanager
def own_disk(host):
    """Give a host a file system that can fill up without affecting anything else."""
    host.directory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "disk", host.directory], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", host.directory], check=True)


def _resize(host, size):
    command = ["mount", "-o", f"remount,size={size}", host.directory]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


class Faults:
    """`affected` are the hosts that have had a fault since the last `heal`."""

    def __init__(self, cluster, history):
        self.affected = set()
        self._cluster = cluster
        self._history = history
        self._undo = []
        self._may_have_ended = set()

    def inject(self, host, step):
        self._history.note(f"fault: {step.kind} ({step.variant}) on {host.name}")
        self.affected.add(host)
        getattr(self, step.kind)(host, step.variant)

    def power(self, host, variant):
        self._may_have_ended.add(host)
        host.cut_power()
        if variant == "reboot":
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
            host.stop_engine()
            self._undo.append(host.start_engine)

    def partition(self, host, variant):
        for other in self._cluster.others(host):
            host.network.block("-s", other.address)
            if variant == "both ways":
                other.network.block("-s", host.address)

    def late_gossip(self, host, _):
        for protocol in ("tcp", "udp"):
            match = ("-p", protocol, "-m", "multiport", "--ports", GOSSIP_PORT)
            for other in self._cluster.others(host):
                host.network.block("-s", other.address, *match)
                other.network.block("-s", host.address, *match)

    def full_disk(self, host, _):
        def shrink():
            disk = os.statvfs(host.directory)
            return _resize(host, (disk.f_blocks - disk.f_bfree) * disk.f_frsize)

        until(shrink, f"the disk of {host.name} is full")
        self._undo.append(lambda: until(lambda: _resize(host, DISK_SIZE), f"the disk of {host.name} has space"))

    def heal(self):
        """Undo every fault, and wait for the members. A daemon that exited without being killed fails the run."""
        for host in self._cluster.hosts:
            host.network.unblock()
        while self._undo:
            self._undo.pop()()
        for host in self._may_have_ended:
            if host.has_ended:
                host.spawn("up")
        self._may_have_ended.clear()
        self._cluster.wait_for_members()
        self.affected.clear()

    @staticmethod
    def _boot(host):
        host.boot()
        host.wait_engine()
        host.spawn("up")
