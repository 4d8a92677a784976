"""The steps of an upgrade for which all daemons stop, as from a release that cannot run beside this one."""

import time

from tests.support.hosts.cluster import wait_for
from tests.support.hosts.releases import working_tree
from tests.support.waiting import pause

UNFINISHED = "accepts no changes and replaces no replicas until its upgrade is finished"
LONG_ABSENCE_S = 35
"""Longer than a cluster takes to notice that a node has failed, and then waits before it replaces its replicas."""


def start_upgraded(*hosts):
    """Start the working tree on hosts whose daemons have stopped, and wait until each responds."""
    for host in hosts:
        host.install(working_tree())
        host.spawn("up")
    for host in hosts:
        wait_for(lambda host=host: host.get("/v1/node"), f"{host.name} responds")


def assert_containers_stay(cluster, containers):
    """Assert that exactly `containers` keep running for as long as it takes to replace those of an absent node."""
    ends_at = time.monotonic() + LONG_ABSENCE_S
    while time.monotonic() < ends_at:
        assert cluster.container_starts() == containers
        pause(1)


def wait_for_upgrade(host):
    """Wait until the cluster accepts changes again."""
    wait_for(lambda: host.orca("secrets", "set", "upgraded", stdin="yes").code == 0, "the upgrade is finished")
