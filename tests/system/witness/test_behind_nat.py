"""The servers are behind NAT, and reach the witness over the user's VPN."""

import hashlib
import secrets

import pytest

from tests.support.hosts.vpn import MTU, NETWORK, hide_behind_nat, running_vpn
from tests.system.witness.layout import INIT

pytestmark = pytest.mark.steps


@pytest.fixture(scope="module")
def vpn(layout, tmp_path_factory):
    with running_vpn((layout.n1.network, layout.n2.network), layout.witness.network, tmp_path_factory.mktemp("vpn")):
        yield


def test_init_fails_and_names_the_vpn(layout):
    hide_behind_nat((layout.n1.network, layout.n2.network), layout.laptop.network, layout.witness.network)

    failed = layout.laptop.orca(*INIT)

    assert failed.code != 0
    assert "VPN" in failed.err
    assert NETWORK in failed.err


def test_apps_run_over_the_vpn(cluster, layout, vpn):
    layout.laptop.orca(*INIT, "--advertise", NETWORK).good()
    layout.install_apps()

    assert all(member["address"].startswith("100.64.") for member in layout.n1.ask("/v1/nodes")["members"])
    assert f"mtu {MTU - 60} " in layout.n1.network.run("ip", "link")


def test_large_upload_through_the_standby_survives_its_owner(cluster, layout):
    blog = layout.sites[1]
    owner = layout.gather_apps()
    (standby,) = layout.servers.others(owner)
    content = secrets.token_hex(10_000_000)

    response, is_acknowledged = blog.write(standby, "large", content)

    assert is_acknowledged, response
    layout.survive_power_cut(owner)
    stored = blog.execute("wordpress", "sha256sum wp-content/uploads/*/*/large.txt")
    assert hashlib.sha256(content.encode()).hexdigest() in stored


@pytest.mark.nightly
def test_power_cuts_of_the_other_hosts_lose_no_acknowledged_write(cluster, layout):
    for host in (layout.owners()[0], layout.witness):
        layout.survive_power_cut(host)
