"""A primary whose disk was restored does not start before it could have heard from its standbys."""

from dataclasses import replace

import pytest

from consensus.state.records.volume_transfers import Cleanup
from tests.support.postgres_site import Site


def boot(host):
    host.has_power = True
    host.restart_daemon()


def test_restored_primary_that_boots_long_before_its_standbys_loses_nothing():
    site = Site(3)
    former, standbys = site.hosts[site.group.primary], site.standbys
    snapshot = replace(former.data, wal=list(former.data.wal), is_rolled_back=True)
    assert site.accepts_writes(after_s=1)
    site.power_off(*site.hosts)
    former.data, former.is_cut_off = snapshot, True
    boot(former)
    site.wait(120)
    assert not former.container.is_primary
    former.is_cut_off = False
    for node in standbys:
        boot(site.hosts[node])
    assert site.accepts_writes()
    assert site.group.primary in standbys


def restore_primary_without_standbys(site):
    former = site.hosts[site.group.primary]
    snapshot = replace(former.data, wal=list(former.data.wal), is_rolled_back=True)
    assert site.accepts_writes(after_s=1)
    site.power_off(former.node, *site.standbys)
    former.data = snapshot
    boot(former)
    return former


@pytest.mark.parametrize(("size", "standbys"), [(3, 1), (5, 2)])
def test_restored_primary_that_has_a_quorum_waits_for_late_standbys(size, standbys):
    site = Site(size, standbys=standbys)
    late = site.standbys
    former = restore_primary_without_standbys(site)
    site.wait(50)
    assert not former.container.is_primary
    assert "to check that its own data is complete" in site.problem
    for node in late:
        boot(site.hosts[node])
    assert site.accepts_writes()
    assert site.group.primary in late


def test_copy_of_an_absent_standby_is_set_aside_before_the_primary_starts():
    site = Site(3, standbys=1)
    primary, (standby,) = site.hosts[site.group.primary], site.standbys
    site.power_off(primary.node, standby)
    boot(primary)
    site.world.run(site.world.now + 120, lambda: primary.container is not None and primary.container.is_primary)
    assert primary.container.is_primary
    assert standby not in site.group.members
    assert [(one.node, one.action) for one in site.state.leftovers.values()] == [(standby, Cleanup.SET_ASIDE)]


def test_primary_starts_without_its_standby_once_the_cluster_can_replace_that():
    site = Site(3, standbys=1)
    primary = site.group.primary
    site.power_off(primary, *site.standbys)
    boot(site.hosts[primary])
    assert site.accepts_writes(after_s=120)
    assert site.group.primary == primary
