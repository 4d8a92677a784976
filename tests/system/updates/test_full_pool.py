"""A release of Isso takes all the space of a pool that cannot grow. After the undo, no waiting client gets an error."""

import pytest

from tests.support.apps.failover import set_failover, wait_for_protection
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import Comments
from tests.support.apps.updates import DOWNTIME_S, IN_PRODUCTION, begin_update, push_isso, wait_for_end
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker
from tests.support.lengths import first_only

POOL_BYTES = 2**29
WRITE_ALL = "cat /dev/zero >> /db/filler"
LINK_UNTIL_FULL = """import os
while True: os.symlink("x" * 4000, "/db/filler-" + os.urandom(8).hex())"""
"""btrfs stores links with its metadata, for which a snapshot needs space too."""
FILLS = {
    "data": WRITE_ALL,
    "reserved": f"while fallocate -l 8M $(mktemp /db/filler-XXXXXX); do :; done; {WRITE_ALL}",
    "metadata": f"{WRITE_ALL}; python3 -c '{LINK_UNTIL_FULL}'",
}
CASES = [(1, "reserved"), (3, "metadata"), (1, "metadata"), (3, "data")]
"""The number of servers, and how the pool is filled. Each of the first two also writes data until none fits."""


def limit_pool(host):
    host.path("/etc/cluster.toml").write_text(f"[failover]\nfile_bytes_max = {POOL_BYTES}\n")
    host.options = ("--config", "/etc/cluster.toml")


@pytest.fixture
def cluster(size):
    engines = [current_docker()] * size
    with running_cluster(engines, has_registry=True, has_disks=True, configure=limit_pool) as running:
        push_app_image(running.registry, "isso:0.14")
        yield running


@pytest.fixture
def site(cluster):
    site = Comments(cluster)
    site.timeout_s = DOWNTIME_S
    protection = "failover" if len(cluster.hosts) > 1 else "history"
    set_failover(site, f"x-orca: {{ {protection}: true, updates: notify }}")
    site.install()
    if protection == "failover":
        wait_for_protection(site)
    return site


@pytest.mark.parametrize(("size", "kind"), first_only(CASES, 2))
def test_release_that_fills_the_pool_is_undone_and_no_write_fails(cluster, site, kind):
    with site.visitors, site.visitors.without_errors():
        push_isso(cluster, kind, f"if {IN_PRODUCTION}; then {FILLS[kind]}; exit 1; fi")
        begin_update(site, "orca updates check comments; orca updates apply comments --detach")
        update = wait_for_end(site)

    assert update["phase"] == "undone", update
    if "another has taken over" in update["failure"]:  # that can happen before the release has crashed often enough
        assert "its pool is full" in " ".join(cluster.orca("status").out.split())
    else:
        assert "No space left on device" in update["failure"]
    assert "filler" not in site.execute("isso", "ls /db")
    assert int(site.execute("isso", "df --block-size=1 --output=avail /db").split()[-1]) > POOL_BYTES // 2
    site.check_stored()
