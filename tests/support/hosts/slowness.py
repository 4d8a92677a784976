"""Make a test host slow, as a failing disk or an overbooked hypervisor does. Needs cgroup v1."""

import contextlib
import os
import secrets
from pathlib import Path

from tests.support.waiting import until

CPU_GROUPS = Path("/sys/fs/cgroup/cpu")
WRITE_LIMITS = Path("/sys/fs/cgroup/blkio/blkio.throttle.write_bps_device")
PERIOD_US = 100_000


def processes_of(host):
    """Return the name of each process of a host, by its ID. Its daemon is no child of its init."""
    own_namespace = Path(f"/proc/{host.init}/ns/pid").readlink() if host.init else None
    parents, names, outside_containers = {}, {}, set()
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            head, _, tail = stat.read_text().rpartition(") ")
            pid = int(stat.parent.name)
            parents[pid] = int(tail.split()[1])
            names[pid] = head.partition("(")[2]
            if stat.with_name("ns").joinpath("pid").readlink() == own_namespace:
                outside_containers.add(pid)

    def is_on_host(pid):
        return pid in outside_containers or (pid in parents and is_on_host(parents[pid]))

    return {pid: name for pid, name in names.items() if is_on_host(pid)}


@contextlib.contextmanager
def slow_disk(host, bytes_per_s):
    """Limit the writes to the host's own disk. End this before a power cut, which gives the disk another device."""
    number = host.directory.stat().st_dev
    device = f"{os.major(number)}:{os.minor(number)}"
    assert Path(f"/sys/dev/block/{device}/loop").exists(), "only a host with a disk of its own may be slowed down"
    WRITE_LIMITS.write_text(f"{device} {bytes_per_s}")
    try:
        yield
    finally:
        WRITE_LIMITS.write_text(f"{device} 0")


@contextlib.contextmanager
def starved_cpu(host, percent):
    """Make all of the host's processes share that part of one core. Containers that start later are not limited."""
    group = CPU_GROUPS / f"orca-starved-{secrets.token_hex(4)}"
    group.mkdir()
    homes = {}

    def is_emptied():
        members = (group / "cgroup.procs").read_text().split()
        for pid in map(int, members):
            home = homes.get(pid, CPU_GROUPS)
            _move(pid, home if home.exists() else CPU_GROUPS)
        return not members

    try:
        for pid in processes_of(host):
            homes[pid] = _cpu_group_of(pid)
            _move(pid, group)
        (group / "cpu.cfs_quota_us").write_text(str(PERIOD_US * percent // 100))
        yield
    finally:
        (group / "cpu.cfs_quota_us").write_text("-1")
        until(is_emptied, f"no process is left in {group}")
        group.rmdir()


def _cpu_group_of(pid):
    with contextlib.suppress(OSError):
        for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if "cpu" in controllers.split(","):
                return CPU_GROUPS / path.lstrip("/")
    return CPU_GROUPS


def _move(pid, group):
    with contextlib.suppress(ProcessLookupError):
        (group / "cgroup.procs").write_text(str(pid))
