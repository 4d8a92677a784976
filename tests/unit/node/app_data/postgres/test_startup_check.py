"""A primary whose disk was restored does not start before it could have heard from its standbys."""

from dataclasses import replace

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


def test_primary_starts_without_its_standby_once_the_cluster_can_replace_that():
    site = Site(3, standbys=1)
    primary = site.group.primary
    site.power_off(primary, *site.standbys)
    boot(site.hosts[primary])
    assert site.accepts_writes(after_s=90)
    assert site.group.primary == primary
