"""The test hosts themselves: separate file systems, power cuts, network faults, and the commands of `tests.bed`."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.hosts.cluster import powered_off_cluster
from tests.support.hosts.host import BOOT_ID, PROJECT
from tests.support.paths import ROOT

SCRIPT = """
set -eu
n1 orca nodes | grep -q n2
n1 docker info | grep -q io.containerd.snapshotter
n1 ufw status | grep -q inactive
n2 touch marker; n2 sync marker .; test -e "$(bed disk n2)/srv/project/marker"
client curl -s -o /dev/null "http://$(bed address n2)/"
bed unplug n2; client curl -s -m 1 "http://$(bed address n2)/" && exit 1; bed plug n2
bed kill n2; bed upgrade n2; bed start n2; bed restart-engine n2
bed off n2; bed on n2; n2 test -e marker
echo mine >"$(bed files laptop)/notes"; laptop grep -q mine notes; n1 test ! -e "$(laptop pwd)"
laptop orca nodes | grep -q n2; laptop ssh n2 test -e /srv/project/marker
bed log n2 | grep -q "node is up"
bed push postgres:15 2 | grep -q sha256:
bed off n9 2>&1 | grep -q "no host n9"
exit 7
"""
MOUNT_POOL = """
mkdir -p "$(dirname "$0")" pool
[ -e "$0" ] || { fallocate -l 256M "$0"; mkfs.btrfs -q -K "$0"; sync "$0"; }
mount "$(losetup --find --show "$0")" pool
"""


@pytest.fixture(scope="module")
def cluster():
    with powered_off_cluster([None] * 3) as hosts:
        hosts.provision(hosts.hosts)
        yield hosts


def test_hosts_have_separate_file_systems(cluster):
    for host in cluster.hosts:
        for directory in (
            PROJECT,
            "/srv",
            "/root",
            "/home",
            "/tmp",
            "/var",
            "/etc",
            "/run",
            "/dev/shm",
            host.directory,
        ):
            file = f"{directory}/only-on-{host.name}"
            host.run("touch", file).good()
            assert [one.name for one in cluster.hosts if one.run("test", "-e", file).code == 0] == [host.name]
            host.run("rm", file).good()


def mount_pool(host):
    """Mount a btrfs file system at `pool`, as a node does. Return its directory in /sys."""
    host.run("sh", "-ec", MOUNT_POOL, str(host.pool_file)).good()
    uuid = host.run("blkid", "--probe", "-o", "value", "-s", "UUID", str(host.pool_file)).good().out.strip()
    assert Path("/sys/fs/btrfs", uuid).exists()
    return Path("/sys/fs/btrfs", uuid)


def test_power_cut_releases_the_pool(cluster):
    host = cluster.hosts[0]
    in_kernel = mount_pool(host)
    host.cut_power()
    host.boot()
    assert not in_kernel.exists()
    assert host.run("losetup", "--associated", str(host.pool_file)).good().out == ""


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize(("end", "kept"), [("cut_power", ["synced"]), ("shut_down", ["synced", "unsynced"])])
def test_disk_and_pool_lose_unsynced_files_only_in_a_power_cut(end, kept):
    with powered_off_cluster([None], has_disks=True) as own:
        (host,) = own.hosts
        own.provision([host])
        in_kernel = mount_pool(host)
        host.run("sh", "-ec", "echo synced | tee a pool/a; sync a pool/a; echo unsynced | tee b pool/b").good()
        boot_id = host.run("cat", BOOT_ID).good().out
        getattr(host, end)()
        assert not in_kernel.exists()
        host.boot()
        assert host.run("cat", BOOT_ID).good().out != boot_id
        mount_pool(host)
        for directory in (".", "pool"):
            assert host.run("cat", f"{directory}/a", f"{directory}/b").out.split() == kept
    assert not in_kernel.exists()


def reaches(host, other):
    """Return whether `other` rejects a connection to a closed port, rather than never receiving it."""
    with host.network.tcp_socket() as connection:
        connection.settimeout(1)
        try:
            connection.connect((other.address, 9))
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)


def test_hosts_reach_each_other_unless_a_link_is_cut_or_blocked(cluster):
    first, second, third = cluster.hosts
    assert reaches(first, second)
    second.network.unplug()
    assert (reaches(first, second), reaches(first, third)) == (False, True)
    second.network.plug()
    assert reaches(first, second)
    second.network.block("-s", first.address, "-p", "tcp")
    assert (reaches(first, second), reaches(third, second)) == (False, True)
    second.network.unblock()
    assert reaches(first, second)


@pytest.mark.usefixtures("cluster")
def test_bed_gives_a_script_its_commands_and_returns_its_exit_code(tmp_path):
    (tmp_path / "case.sh").write_text(SCRIPT)
    command = [sys.executable, "-m", "tests.bed", "--hosts", "2", "--engine", "current", "--containerd-store"]
    done = subprocess.run([*command, tmp_path / "case.sh"], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 7, done.stdout + done.stderr
