"""Isso on two servers and a witness, beside a neighbour: a release, a restore, an update, a sick owner and a power cut.

This is the short scenario that CI runs for each of them. The longer ones use more apps, and set the hosts up with
`orca init`. Its last step, which CI leaves out, restores the witness from an image.
"""

import pytest

from tests.support.apps.failover import (
    MESH_PORT,
    cut_power_after_last_writes,
    failover_view,
    set_failover,
    start_write,
    wait_for_protection,
)
from tests.support.apps.images import push_app_image
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.sites import Comments, visited
from tests.support.apps.updates import (
    DOWNTIME_S,
    ERASE_COMMENTS,
    IN_PRODUCTION,
    build_of,
    latest_update,
    push_isso,
    wait_for_no_preview,
)
from tests.support.hosts.cluster import Cluster, running_cluster, wait_for
from tests.support.hosts.engines import current_docker

pytestmark = [pytest.mark.steps, pytest.mark.medium]


def make_witness(host):
    if not host.engine:
        host.options = ("--witness",)


@pytest.fixture(scope="module")
def cluster():
    engines = [current_docker(), current_docker(), None]
    with running_cluster(engines, has_registry=True, has_disks=True, configure=make_witness) as running:
        push_app_image(running.registry, "isso:0.14")
        yield running


@pytest.fixture(scope="module")
def servers(cluster):
    return Cluster(cluster.hosts[:2], cluster.client, cluster.registry, cluster.workstation)


@pytest.fixture(scope="module")
def neighbour(servers):
    return Neighbour(servers).deploy()


@pytest.fixture(scope="module")
def site(servers, neighbour):
    site = Comments(servers)
    set_failover(site, "x-orca: { failover: true, updates: notify }")
    site.install()
    return site


def test_app_is_protected_and_the_witness_runs_nothing(cluster, site):
    wait_for_protection(site)
    status = " ".join(cluster.orca("status").out.split())
    assert "comments: failover protected" in status
    assert "n3 is a witness" in status
    assert cluster.hosts[2].ask("/v1/node")["allocations"] == 0


def test_release_keeps_the_comments_and_a_restore_returns_to_before_it_and_is_undone(site):
    owner = wait_for_protection(site)
    assert site.visitors.write_once(owner)
    before_release = set(site.visitors.acknowledged)
    site.prepare(2)
    site.shell("orca deploy").good()
    assert site.releases() == {2}
    assert site.visitors.write_once(owner)
    site.check_stored()

    site.shell("orca restore comments --before-deploy --yes").good()
    assert site.stored() == before_release
    assert site.releases() == {1}

    site.shell("orca restore comments --undo --yes").good()
    assert site.releases() == {2}
    site.check_stored()
    site.check_integrity()


@pytest.mark.long
def test_image_that_empties_a_table_only_in_production_is_undone(cluster, servers, site, monkeypatch):
    monkeypatch.setattr(site, "timeout_s", DOWNTIME_S)
    with site.visitors, site.visitors.without_errors():
        push_isso(cluster, 2, f"if {IN_PRODUCTION}; then {ERASE_COMMENTS}; fi")
        failed = site.shell("orca updates check comments; orca updates apply comments")

    assert (failed.code, latest_update(site).get("phase")) == (1, "undone"), failed
    assert "has lost all rows of comments" in failed.err
    assert build_of(site, "isso") is None
    site.check_stored()
    wait_for_no_preview(servers)


def test_sick_owner_is_given_up_and_confirms_nothing_alone(servers, site, neighbour):
    """Gossip goes on but no connection works, so the owner never counts as failed."""
    owner = wait_for_protection(site)
    (standby,) = servers.others(owner)
    with visited([site]):
        owner.network.block("-p", "tcp", "-m", "multiport", "--ports", MESH_PORT)
        write_on_owner = start_write(site, owner)

        wait_for(lambda: failover_view(site, standby)["owner_name"] == standby.name, "the standby takes over")
        wait_for(lambda: site.visitors.write_once(standby), "the standby takes writes")
        assert not write_on_owner.is_set()
        neighbour.check()
        owner.network.unblock()

    assert wait_for_protection(site) is standby


def test_power_cut_of_the_owner_loses_no_acknowledged_write(cluster, site, neighbour):
    owner = wait_for_protection(site)
    with visited([site]):
        cut_power_after_last_writes(cluster, owner, [site])

    assert "writes are only on" in failover_view(site)["problem"]
    neighbour.check()


def start(host):
    host.boot()
    if host.engine:
        host.wait_engine()
    host.spawn("up")


@pytest.mark.long
def test_witness_from_an_image_leads_to_one_history_and_deletes_no_write(cluster, servers, site):
    """The witness forgets a takeover while the survivor is down, and so lets the stale copy serve."""
    witness = cluster.hosts[2]
    (lost,) = (host for host in servers.hosts if host not in servers.live)
    start(lost)
    first = wait_for_protection(site)
    (survivor,) = servers.others(first)
    witness.disk.take_snapshot()

    first.cut_power()
    wait_for(lambda: site.visitors.write_once(survivor), "the survivor takes writes")
    forgotten = site.visitors.acknowledged[-1]
    survivor.cut_power()
    witness.cut_power()
    witness.disk.restore_snapshot()
    start(witness)
    start(first)
    wait_for(lambda: site.visitors.write_once(first), "the stale copy serves")

    start(survivor)
    cluster.wait_for_members()
    assert wait_for_protection(site) is first
    wait_for(lambda: "changes-discarded" in cluster.orca("alerts").out, "an alert reports the second history")
    wait_for(lambda: "writes that exist nowhere else" in " ".join(cluster.orca("volumes").out.split()), "it is listed")
    set_aside = str(survivor.pool_file.with_name("mnt") / "set-aside")
    survivor.run("grep", "-rqF", forgotten, set_aside).good()
