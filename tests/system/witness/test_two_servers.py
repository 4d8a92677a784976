"""Power cuts, partitions, reboots and changes of role, with visitors who write throughout."""

import contextlib
import subprocess
import time

import pytest

from tests.support.apps.failover import failover_view, start_write
from tests.support.apps.sites import visited
from tests.support.hosts.cluster import wait_for
from tests.support.hosts.host import INSTALLATION
from tests.support.hosts.replicated_postgres import SERVICE, Ledger
from tests.support.lengths import first_only
from tests.support.waiting import pause
from tests.system.witness.layout import INIT

pytestmark = pytest.mark.steps
LONGER_THAN_A_TAKEOVER_S = 20
WORKER_STOPS_WITHIN_S = 35


@pytest.fixture(scope="module")
def ledger(layout):
    return Ledger(layout.servers)


def single_copy_alert(host):
    alerts = host.get("/v1/alerts").get("alerts", ())
    return next((alert for alert in alerts if (alert["rule"], alert["state"]) == ("single-copy", "firing")), None)


def separate(host, *others):
    for other in others:
        host.network.block("-s", other.address)
        other.network.block("-s", host.address)


def test_init_sets_up_a_witness_and_the_apps_are_protected(cluster, layout):
    layout.laptop.orca(*INIT).good()
    layout.install_apps()

    status = layout.laptop.orca("status").good().out
    assert status.count("failover protected") == len(layout.sites), status
    assert "n3 is a witness" in " ".join(status.split())
    findings = layout.laptop.orca("doctor", "--json").json()["findings"]
    assert not [finding for finding in findings if finding["subject"] == "n3"]


@pytest.mark.parametrize("round_number", first_only(range(2)))
def test_power_cut_of_the_owner_loses_no_acknowledged_write(cluster, layout, round_number):
    """The apps stay with the survivor, so the second round cuts the other server's power."""
    layout.survive_power_cut(layout.gather_apps())


def test_power_cut_of_the_witness_loses_no_acknowledged_write(cluster, layout):
    layout.survive_power_cut(layout.witness)


def test_replicated_postgres_is_complete_with_one_standby(cluster, layout, ledger):
    with cluster.placing_on(layout.n1):
        ledger.deploy()
    ledger.deploy(**{"x-orca": {"postgres": True}})
    ledger.create_table()

    assert ledger.settle(standbys=1) is layout.n1
    assert len(layout.servers.ready_replicas(SERVICE)) == 2
    ledger.check()


def test_stale_copy_does_not_serve(cluster, layout, ledger):
    n1, n2 = layout.n1, layout.n2
    with visited(layout.sites):
        n1.cut_power()
        for site in layout.sites:
            site.visitors.wait_for_writes()
            assert "writes are only on n2" in failover_view(site)["problem"]
        ledger.check()
        assert "commits are only on n2" in ledger.view()["problem"]
        alert = wait_for(lambda: single_copy_alert(n2), "an alert says that there is one copy")
        assert "the only copy of writes since 20" in str(alert)

        n2.cut_power()
        layout.power_on(n1)
        for site in layout.sites:
            wait_for(lambda site=site: "--accept-loss" in failover_view(site)["problem"], f"{site.name} waits")
        writes = [start_write(site, n1) for site in layout.sites]
        pause(LONGER_THAN_A_TAKEOVER_S)
        assert not any(write.is_set() for write in writes)
        assert not any(n1.container_ids(service) for service in ("docs/db", "blog/db", "comments/isso"))
        assert not ledger.view()["accepts_writes"]
        layout.power_on(n2)

    wait_for(lambda: not single_copy_alert(n2), "the alert has ended")
    ledger.settle(standbys=1)
    ledger.check()


def test_only_one_side_of_a_broken_link_confirms(cluster, layout, ledger):
    """The worst case: the leader owns less, so its project moves to the server that cannot reach it."""
    layout.owners()
    layout.wait_for_a_server_to_lead()
    leader = cluster.leader()
    (other,) = layout.servers.others(leader)
    for site, owner in zip(layout.sites, (other, other, leader), strict=True):
        cluster.orca("switchover", f"{site.name}/", "--to", owner.name)
    cluster.orca("switchover", SERVICE, "--to", leader.name)
    ledger.settle(standbys=1)
    layout.owners()

    with visited(layout.sites):
        separate(layout.n1, layout.n2)
        for site in layout.sites:
            wait_for(lambda site=site: failover_view(site, layout.witness)["alone_since_ms"], f"{site.name} is alone")
        first_rows = [len(site.visitors.acknowledged) for site in layout.sites]

        for site, first in zip(layout.sites, first_rows, strict=True):
            rows = site.visitors.acknowledged
            wait_for(lambda rows=rows, first=first: len(rows) > first + 2, f"{site.name} takes writes")
            assert {row.partition("-")[0] for row in rows[first:]} == {
                failover_view(site, layout.witness)["owner_name"]
            }
        ledger.check([other])
        for host in cluster.hosts:
            host.network.unblock()

    ledger.settle(standbys=1)
    ledger.check()


def test_isolated_owner_stops_its_worker(cluster, layout, ledger):
    owner = layout.owners()[0]
    (standby,) = layout.servers.others(owner)
    with visited(layout.sites):
        separate(owner, standby, layout.witness)
        began = time.monotonic()
        writes = [start_write(site, owner) for site in layout.sites]
        wait_for(lambda: not owner.container_ids("docs/worker"), "the isolated worker stops")
        stopped_after_s = time.monotonic() - began

        for site in layout.sites:
            wait_for(lambda site=site: site.visitors.write_once(standby), f"{site.name} takes writes")
        assert not any(write.is_set() for write in writes)
        for host in cluster.hosts:
            host.network.unblock()

    ledger.settle(standbys=1)
    ledger.check()
    print(f"the worker stopped after {stopped_after_s:.1f} s")  # noqa: T201
    assert stopped_after_s <= WORKER_STOPS_WITHIN_S


def test_reboot_loses_nothing(cluster, layout, ledger):
    first_boots = [host.init for host in cluster.hosts]
    command = layout.laptop.inside("orca", "nodes", "reboot", "--yes")
    with visited(layout.sites), subprocess.Popen(command) as reboot:
        while reboot.poll() is None:
            pause(0.5)
            for host in (host for host in cluster.hosts if host.has_halted):
                host.disk.sync()  # a shutdown has unmounted it
                host.cut_power()
                host.boot()

    assert reboot.returncode == 0
    assert all(host.init not in first_boots for host in cluster.hosts)
    ledger.check()


def test_witness_has_had_no_replica_pool_or_address(cluster, layout):
    witness = layout.witness
    layout.wait_for_a_server_to_lead()

    assert witness.ask("/v1/node")["allocations"] == 0
    assert not witness.pool_file.exists()
    assert witness.run("pgrep", "dockerd").out == ""
    assert [node["name"] for node in layout.laptop.json("address")["nodes"]] == ["n1", "n2"]
    assert cluster.request(witness, "docs.test", "/").status == 0


def test_witness_becomes_a_full_node_and_back_without_a_failed_write(cluster, layout, ledger):
    def wait_for_standbys(count):
        def has_them(site):
            standbys = failover_view(site)["standbys"]
            return [standby["is_synchronous"] for standby in standbys] == [True] * count

        wait_for(lambda: all(map(has_them, layout.sites)), f"every app has {count} standbys")
        ledger.settle(standbys=count)

    layout.owners()
    layout.witness.enlarge()
    with visited(layout.sites), contextlib.ExitStack() as checks:
        for site in layout.sites:
            checks.enter_context(site.visitors.without_errors())
        layout.laptop.orca("nodes", "add", "root@n3", "--no-witness", "--yes").good()
        wait_for_standbys(2)

        assert "orca drain n3" in layout.laptop.orca("nodes", "add", "root@n3", "--witness", "--yes").err
        layout.laptop.orca("drain", "n3", "--with-volumes").good()
        layout.laptop.orca("nodes", "add", "root@n3", "--witness", "--yes").good()
        wait_for_standbys(1)

    assert layout.witness.container_ids() == []
    ledger.check()


def test_upgrade_loses_nothing(cluster, layout, ledger):
    layout.laptop.edit(f"{INSTALLATION}/node/agent/main.py", "import os\n", "import os  # another build\n")
    layout.laptop.run("uv", "tool", "install", "--reinstall", INSTALLATION).good()
    containers = layout.servers.container_starts()

    with visited(layout.sites):
        assert sorted(layout.laptop.json("upgrade", "--yes")["upgraded"]) == ["n1", "n2", "n3"]

    assert layout.servers.container_starts() == containers
    ledger.check()
