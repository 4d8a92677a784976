"""The leader's host gets another address, as by DHCP."""

import pytest

from tests.support.hosts.cluster import running_cluster
from tests.support.waiting import until
from tests.system.test_tunnels import doctor, wait_for_tunnels


@pytest.mark.parametrize("transport", ["vxlan", "wireguard"])
def test_links_and_tunnels_follow_the_new_address(transport):
    with running_cluster([None] * 3, configure=lambda host: host.use_transport(transport)) as cluster:
        moved, other, _ = cluster.hosts
        wait_for_tunnels(cluster.hosts)
        moved.network.change_address()
        new = moved.address

        def is_adopted():
            reply = doctor(other)
            tunnels = [node.get("report", {}).get("tunnel", {}) for node in reply.get("nodes", [])]
            paths = [path for tunnel in tunnels for path in tunnel.get("paths", [])]
            working = [path for path in paths if path["kind"] != "relay" and path["address"].startswith(f"{new}:")]
            return len(working) == 2 and all(finding["severity"] != "error" for finding in reply["findings"])

        until(is_adopted, "both peers reach the new address")
