"""Servers that the last release set up, on the system's Python, move to the executable with `orca upgrade`."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.support.apps.failover import set_failover, wait_for_protection
from tests.support.apps.images import push_app_images
from tests.support.apps.sites import Comments, visited
from tests.support.bundles import build_executable
from tests.support.hosts.host import HOME
from tests.support.hosts.releases import LAST_RELEASE, export_commit
from tests.support.hosts.servers import fresh_servers, running_python, server_wheels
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


@pytest.fixture(scope="module")
def executable(tmp_path_factory):
    return build_executable(tmp_path_factory.mktemp("download") / "orca")


@pytest.fixture
def cluster(request):
    """Servers with Python and a package index, which the last release has set up from `cluster.workstation`."""
    released = export_commit(LAST_RELEASE)
    wheels = server_wheels(released / "orca/cli/servers/requirements.txt")
    with fresh_servers(getattr(request, "param", 3)) as (laptop, made):
        shutil.copytree(released, laptop.path("/opt/released"))
        laptop.path(PROGRAM).write_text(OLD_CLIENT)
        laptop.path(PROGRAM).chmod(0o755)
        for host in made.hosts:
            host.set_python(is_installed=True)
            host.path(SYSTEM_PYTHON).symlink_to("/usr/bin/python3")
            shutil.copytree(wheels, host.path("/srv/wheels"))
            host.write("/etc/pip.conf", pip_conf("/srv/wheels"))
        laptop.orca("init", *(f"root@{host.name}" for host in made.hosts), "--yes").good()

        laptop.path(PROGRAM).rename(laptop.path(f"{PROGRAM}-released"))
        shutil.copy(request.getfixturevalue("executable"), laptop.path(PROGRAM))
        for host in made.hosts:
            shutil.rmtree(host.path("/srv/wheels"))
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


def test_upgrade_under_writes_frees_the_nodes_from_the_systems_python(cluster):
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

    assert cluster.container_starts() == containers
    laptop.run("orca-released", "status").good()
    for host in cluster.hosts:
        check_runs_its_own_python(host)
        host.set_python(is_installed=False)
    with visited([site]):
        for host in cluster.hosts:
            host.run("systemctl", "restart", "orca").good()
            cluster.wait_for_members()
    laptop.orca("status").good()


def test_upgrade_repairs_a_stopped_and_a_running_node_whose_python_is_gone(cluster):
    site = deploy_comments(cluster)
    owner = wait_for_protection(site)
    stopped, _ = cluster.others(owner)
    members = {member["id"] for member in owner.ask("/v1/nodes")["members"]}

    with visited([site]):
        for host in (stopped, owner):
            host.set_python(is_installed=False)
        restart_without_success(stopped)

        assert "--yes" in cluster.operator.orca("upgrade").err
        assert not list(stopped.path("/opt/orca-releases").glob("parts/*")), "nothing is copied unasked"
        upgraded = cluster.operator.json("upgrade", "--yes")["upgraded"]

    assert sorted(upgraded) == ["n1", "n2", "n3"]
    assert {member["id"] for member in owner.ask("/v1/nodes")["members"]} == members
    for host in cluster.hosts:
        check_runs_its_own_python(host)


@pytest.mark.parametrize("cluster", [1], indirect=True)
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
