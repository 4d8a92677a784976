"""A Compose project moves into Orca, fails over through reboots, and moves out again with every acknowledged write."""

import json
import re
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from orca.cli.systemd.unit_file import parse_unit
from tests.support.apps.failover import wait_for_protection
from tests.support.hosts.engines import docker_plugins
from tests.support.hosts.host import INSTALLATION
from tests.support.hosts.servers import fresh_servers
from tests.support.hosts.writer import Writer
from tests.support.images import WEB_IMAGE
from tests.support.waiting import until
from tests.system.systemd_host import why_no_systemd_host
from tests.unit.docs.pages import DOCS, blocks, section

pytestmark = [
    pytest.mark.steps,
    pytest.mark.long,
    pytest.mark.compose,
    pytest.mark.skipif(bool(why_no_systemd_host()), reason=why_no_systemd_host()),
    pytest.mark.skipif(not (shutil.which("sshd") and shutil.which("sudo")), reason="needs sshd and sudo"),
]
PROJECT = "/srv/shop"
# Each row goes to a named volume and to a bind. Nothing is synced, and a new installation starts with no rows.
ROWS = r"""#!/bin/sh
if [ "$REQUEST_METHOD" = POST ]; then
    echo "$QUERY_STRING" >>/volume/rows && echo "$QUERY_STRING" >>/bind/rows || exit
    printf 'Content-Type: text/plain\n\nstored'
else
    printf 'Content-Type: text/plain\n\n' && cat "/$QUERY_STRING/rows"
fi
"""
WEB = {
    "image": WEB_IMAGE,
    "command": "sh -c 'httpd -p 443 -h /www; exec httpd -f -p 80 -h /www'",
    "ports": ["80:80", "443:443"],
    "volumes": ["rows:/volume", "./data:/bind", "./www:/www:ro"],
    "restart": "unless-stopped",
    "stop_grace_period": "1s",
}
COMPOSE = {"services": {"web": WEB}, "volumes": {"rows": {}}}
WITH_UPLOADS = {
    "services": {"web": WEB | {"volumes": [*WEB["volumes"], "uploads:/uploads"]}},
    "volumes": {"rows": {}, "uploads": {}},
}
NETWORK_STATE = """
iptables-save; ip6tables-save; nft list tables; ip rule; ip route show table all; ip -brief address
docker network ls --format '{{.Name}}'
"""


class RowWriter(Writer):
    def _send(self, host, row):
        response = self._cluster.request(host, "shop.test", f"/cgi-bin/rows?{row}", "POST", self._port)
        return response, (response.status, response.text) == (200, "stored")


@pytest.fixture(scope="module")
def machines():
    with fresh_servers(3) as made:
        yield made


@pytest.fixture(scope="module")
def laptop(machines):
    install = blocks(section((DOCS / "getting-started.md").read_text(), "Install"), "sh")[0]
    machines[0].run("sh", "-ec", f"cd {INSTALLATION}\n{install}").good()
    return machines[0]


@pytest.fixture(scope="module")
def cluster(machines):
    return machines[1]


@pytest.fixture(scope="module")
def site(cluster):
    return SimpleNamespace(cluster=cluster, name="shop")


@pytest.fixture(scope="module")
def before(cluster):
    """Each host's network before Orca and Compose."""
    return {host.name: network_state(host) for host in cluster.hosts}


@pytest.fixture(scope="module")
def writer(cluster, before):
    n1 = cluster.hosts[0]
    shutil.copy(docker_plugins()["compose"], n1.path(Path("~root/.docker/cli-plugins/docker-compose").expanduser()))
    n1.write(f"{PROJECT}/www/cgi-bin/rows", ROWS)
    n1.path(f"{PROJECT}/www/cgi-bin/rows").chmod(0o755)
    write_project(n1, COMPOSE)
    in_project(n1, "docker compose up -d").good()
    with RowWriter(cluster, "shop.test", None, [n1]) as running:
        running.wait_for_writes()
        yield running


def write_project(host, project):
    host.write(f"{PROJECT}/compose.yaml", json.dumps(project))


def in_project(host, script):
    return host.run("sh", "-ec", f"cd {PROJECT}\n{script}")


def manual(heading):
    return blocks(section((DOCS / "servers.md").read_text(), heading), "sh")


def network_state(host):
    """Return the host's rules, routes, addresses and networks, without counters and built-in tables and chains."""
    lines = host.run("sh", "-c", NETWORK_STATE).good().out.splitlines()
    built_in = r"#|\*|COMMIT|:\S+ (ACCEPT|DROP)|table ip6? (filter|nat|mangle|raw)$"
    own = (line for line in lines if not re.match(built_in, line))
    # Docker's own bridge gets a new link-local address at each boot.
    return {line for line in own if "docker0" not in line and "fe80" not in line}


def count_tunnels(host):
    reports = [node["report"] for node in host.ask("/v1/doctor")["nodes"] if "report" in node]
    return sum(path["kind"] != "relay" for report in reports for path in report["tunnel"].get("paths", ()))


def assert_nothing_is_lost(cluster, writer):
    writer.wait_for_writes()
    acknowledged = set(writer.acknowledged)
    for port, place in ((80, "volume"), (443, "bind")):
        rows = cluster.request(cluster.hosts[0], "shop.test", f"/cgi-bin/rows?{place}", port=port).text.split()
        assert not acknowledged - set(rows), f"the {place} lacks rows"


def assert_orca_is_gone(host, before):
    # The brackets keep the pattern from matching the command that runs it.
    until(lambda: host.run("pgrep", "-f", "[o]rca-releases|[w]ireguard-go").code == 1, "no process of Orca runs")
    mounts = host.run("findmnt", "--list", "--noheadings", "--output", "FSTYPE,TARGET").good().out.splitlines()
    assert not [mount for mount in mounts if re.match(r"btrfs|.* /(run|var/lib|dev/shm)/orca", mount)]
    assert network_state(host) == before[host.name]
    assert not host.docker("ps", "--all", "--quiet", "--filter", "label=orca.cluster")
    assert not list(host.path("/etc/systemd").rglob("*orca*"))


def test_project_is_adopted_and_gets_failover(cluster, laptop, site, writer):
    n1 = cluster.hosts[0]
    laptop.orca("init", "root@n1", "root@n2", "root@n3", "--yes").good()
    in_project(n1, "orca deploy --adopt").good()
    assert_nothing_is_lost(cluster, writer)

    write_project(n1, WITH_UPLOADS | {"x-orca": {"failover": True}})
    in_project(n1, "orca deploy").good()

    assert wait_for_protection(site) is n1
    n1.orca("exec", "shop/web", "--", "sh", "-c", "echo photo >/uploads/rows").good()
    assert_nothing_is_lost(cluster, writer)


def test_every_host_reboots(cluster, site, writer):
    for host in reversed(cluster.hosts):
        host.shut_down()
        host.boot()
        host.wait_engine()
        wait_for_protection(site)
        assert_nothing_is_lost(cluster, writer)


def test_owner_is_not_uninstalled(cluster, site, writer):
    owner = wait_for_protection(site)
    assert owner is not cluster.hosts[0], "it took over when n1 rebooted"

    done = owner.orca("system", "uninstall")

    assert done.code == 4
    assert "`orca down shop --plain-volumes`" in done.err
    assert owner.orca("system", "status").code == 0
    assert_nothing_is_lost(cluster, writer)


def test_stopped_node_with_a_pool_is_not_uninstalled(cluster, site):
    standby = cluster.others(wait_for_protection(site))[-1]
    standby.run("systemctl", "stop", "orca").good()

    done = standby.orca("system", "uninstall")

    assert done.code == 4
    assert "`systemctl start orca`" in done.err
    standby.run("systemctl", "start", "orca").good()
    wait_for_protection(site)


def test_standby_names_the_owner_and_can_be_installed_again(cluster, site, writer):
    n1, owner = cluster.hosts[0], wait_for_protection(site)
    options = parse_unit(n1.path("/etc/systemd/system/orca.service").read_text()).arguments

    assert f"shop has its data on {owner.name}" in n1.orca("system", "uninstall").good().err
    assert n1.run("ip", "link", "show", "orca0").code
    n1.orca("system", "install", *options).good()

    assert wait_for_protection(site) is owner
    until(lambda: count_tunnels(n1) == 6, "each node reaches both others through its tunnel")
    assert_nothing_is_lost(cluster, writer)


def test_manual_takes_the_project_back_to_compose(cluster, before, writer):
    n1, *others = cluster.hosts
    switch_over, take_down, start_compose = manual("Go back to Compose")
    (remove,) = manual("Remove Orca from a server")
    leave, uninstall = remove.splitlines()

    in_project(n1, switch_over).good()
    writer.wait_for_writes()
    in_project(n1, f"{take_down.strip()} --yes").good()
    for host in others:
        host.run("sh", "-c", leave.replace("orca leave", "orca leave --yes")).good()
        assert "shop has its data on n1" in host.run("sh", "-c", uninstall).good().err
        assert_orca_is_gone(host, before)
    assert "has its data on" not in n1.run("sh", "-c", uninstall).good().err
    in_project(n1, "docker compose down").good()  # its network was not there before
    assert_orca_is_gone(n1, before)

    write_project(n1, WITH_UPLOADS | {"volumes": {"rows": {}, "uploads": {"name": "orca-shop-uploads"}}})
    in_project(n1, start_compose).good()
    assert_nothing_is_lost(cluster, writer)


def test_compose_serves_every_write_after_a_reboot(cluster, writer):
    n1 = cluster.hosts[0]
    n1.shut_down()
    n1.boot()
    n1.wait_engine()

    assert_nothing_is_lost(cluster, writer)
    assert cluster.request(n1, "shop.test", "/cgi-bin/rows?uploads").text == "photo\n"
