"""`orca upgrade` on servers that earlier releases have set up.

Those of the last release move one at a time. Those of 0.5.0 must all stop first, and run on the system's Python.
"""

import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from orca.version import VERSION
from tests.support.apps.failover import set_failover, wait_for_protection
from tests.support.apps.images import push_app_images
from tests.support.apps.sites import Comments, visited
from tests.support.bundles import build_executable
from tests.support.hosts.host import HOME
from tests.support.hosts.releases import LAST_RELEASE, RELEASE_0_5, export_commit
from tests.support.hosts.servers import fresh_servers, running_python, server_wheels
from tests.support.local_cluster import allow_more_time
from tests.support.wheels import pip_conf
from tests.system.systemd_host import why_no_systemd_host

pytestmark = [
    pytest.mark.skipif(bool(why_no_systemd_host()), reason=why_no_systemd_host()),
    pytest.mark.skipif(not shutil.which("sshd"), reason="needs sshd"),
]
PROGRAM = f"{HOME}/.local/bin/orca"
OLD_CLIENT = f'#!/bin/sh\nPYTHONPATH=/opt/released exec {sys.executable} -P -m orca "$@"\n'
SYSTEM_PYTHON = "/var/local/bin/python3"
"""A link, as in Debian, and the first on a server's PATH."""
FIRST_BUILD_S = 3600
"""The first build of the last release on a machine compiles its llama.cpp, on cores that another scenario uses too."""


@pytest.fixture(scope="module")
def executable(tmp_path_factory):
    return build_executable(tmp_path_factory.mktemp("download") / "orca")


def init(cluster):
    cluster.orca("init", *(f"root@{host.name}" for host in cluster.hosts), "--yes")


def set_up_with_last_release(cluster):
    allow_more_time(FIRST_BUILD_S)
    build_executable(cluster.workstation.path(PROGRAM), source=export_commit(LAST_RELEASE))
    init(cluster)


def set_up_with_0_5(cluster):
    """That release needs Python and a package index on each server."""
    laptop, released = cluster.workstation, export_commit(RELEASE_0_5)
    wheels = server_wheels(released / "orca/cli/servers/requirements.txt")
    shutil.copytree(released, laptop.path("/opt/released"))
    laptop.path(PROGRAM).write_text(OLD_CLIENT)
    laptop.path(PROGRAM).chmod(0o755)
    for host in cluster.hosts:
        host.set_python(is_installed=True)
        host.path(SYSTEM_PYTHON).symlink_to("/usr/bin/python3")
        shutil.copytree(wheels, host.path("/srv/wheels"))
        host.write("/etc/pip.conf", pip_conf("/srv/wheels"))

    init(cluster)

    for host in cluster.hosts:
        shutil.rmtree(host.path("/srv/wheels"))


@pytest.fixture
def cluster(set_up, size, executable):
    """Servers of an earlier release. The laptop has that as `orca-released`, and this one as `orca`."""
    with fresh_servers(size) as (laptop, made):
        set_up(made)
        laptop.path(PROGRAM).rename(laptop.path(f"{PROGRAM}-released"))
        shutil.copy(executable, laptop.path(PROGRAM))
        yield made


def deploy_comments(cluster):
    push_app_images(cluster.registry)
    site = Comments(cluster)
    set_failover(site)
    site.prepare(1)
    site.shell("orca-released deploy").good()
    wait_for_protection(site)
    return site


def restart_without_success(host):
    assert host.run("systemctl", "restart", "orca").code


def check_runs_its_own_python(host):
    python = host.path(running_python(host))
    assert not python.is_symlink()
    assert (python.parents[1] / "parts.txt").exists()


def installation(host):
    """Return what an upgrade changes on a host."""
    files = host.run("find", "/opt/orca-releases", "-maxdepth", "2").good().out
    unit = host.run("systemctl", "cat", "orca").good().out
    return files, unit, host.ask("/v1/node")["started_at_ms"]


def versions(cluster):
    return {host.ask("/v1/node")["facts"]["version"] for host in cluster.hosts}


@pytest.mark.parametrize(("set_up", "size"), [(set_up_with_last_release, 3)])
def test_upgrade_under_writes_fails_no_request(cluster):
    laptop, n1 = cluster.operator, cluster.hosts[0]
    site = deploy_comments(cluster)
    before, containers = list(map(running_python, cluster.hosts)), cluster.container_starts()

    with visited([site]), site.visitors.without_errors():
        n1.run("mount", "-t", "tmpfs", "-o", "size=1m,X-mount.mkdir", "full", "/opt/orca-releases/parts").good()
        failed = laptop.orca("upgrade", "--yes")
        assert failed.code
        assert re.search("error: root@n1: cannot copy Orca: .*No space left", failed.err), failed
        assert list(map(running_python, cluster.hosts)) == before
        n1.run("umount", "/opt/orca-releases/parts").good()

        laptop.orca("upgrade", "--yes").good()

    assert versions(cluster) == {VERSION}
    assert cluster.container_starts() == containers
    laptop.run("orca-released", "status").good()
    with visited([site]):
        for host in cluster.hosts:
            host.run("systemctl", "restart", "orca").good()
            cluster.wait_for_members()
    laptop.orca("status").good()


@pytest.mark.parametrize(("set_up", "size"), [(set_up_with_0_5, 3)])
def test_running_nodes_that_are_too_old_are_refused_and_upgraded_once_all_have_stopped(cluster):
    laptop = cluster.operator
    site = deploy_comments(cluster)
    owner = wait_for_protection(site)
    stranded, _ = cluster.others(owner)
    members = {member["id"] for member in owner.ask("/v1/nodes")["members"]}
    before, containers = list(map(installation, cluster.hosts)), cluster.container_starts()

    with visited([site]):
        with site.visitors.without_errors():
            refused = laptop.orca("upgrade", "--yes")
        assert refused.code == 4, refused
        assert "run `systemctl stop orca` on all its hosts at once" in " ".join(refused.err.split())
        assert list(map(installation, cluster.hosts)) == before

        stranded.set_python(is_installed=False)
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: host.run("systemctl", "stop", "orca").good(), cluster.hosts))

        assert "--yes" in laptop.orca("upgrade").err
        assert not list(stranded.path("/opt/orca-releases").glob("parts/*")), "nothing is copied unasked"
        upgraded = laptop.json("upgrade", "--yes")["upgraded"]

    assert sorted(upgraded) == ["n1", "n2", "n3"]
    assert versions(cluster) == {VERSION}
    assert {member["id"] for member in owner.ask("/v1/nodes")["members"]} == members
    assert wait_for_protection(site) is owner
    assert cluster.container_starts() == containers
    for host in cluster.hosts:
        check_runs_its_own_python(host)
    site.shell("orca deploy").good()


@pytest.mark.parametrize(("set_up", "size"), [(set_up_with_0_5, 1)])
@pytest.mark.parametrize("command", ["upgrade", "init root@n1"])
def test_only_node_is_repaired_after_the_system_got_a_newer_python(cluster, executable, command):
    laptop, (host,) = cluster.operator, cluster.hosts
    host.orca("secrets", "set", "kept", stdin="value").good()
    subprocess.run([executable, "--version"], env={"ORCA_RELEASES": host.path("/opt/newer")}, check=True)
    (newer,) = host.path("/opt/newer").glob("*/bin/python")
    shutil.rmtree(next(newer.parents[1].glob("lib/*/site-packages")))
    host.run("ln", "-sf", f"/{newer.relative_to(host.path('/'))}", "/usr/local/bin/python3").good()
    restart_without_success(host)

    laptop.orca(*command.split(), "--yes").good()

    check_runs_its_own_python(host)
    assert "kept" in laptop.orca("secrets", "ls").good().out
