"""A container tries every name of a service in its networks' search domains, before Docker can resolve it."""

import pytest

from node.runtime.docker.network.request import resolver_body
from node.runtime.docker.network.resolv_conf import ResolvConfFiles
from node.runtime.interface import DnsConfig
from orca.model.spec.connectivity import with_network, with_options
from orca.model.spec.network_options import NetworkDefinition
from tests.support.consensus.desired_state import make_spec

SERVERS = ("198.18.0.1", "192.0.2.53")
DOMAINS = ("default.shop.orca.internal",)


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.setattr("node.runtime.docker.network.resolv_conf._SELINUX", tmp_path / "absent")
    return ResolvConfFiles(tmp_path)


def test_client_on_internal_networks_searches_them_and_asks_the_node_when_docker_passes_on_no_name(files, tmp_path):
    spec = with_network(make_spec(), definitions={"default": NetworkDefinition(internal=True)})
    host = {"Mounts": [], **resolver_body(DnsConfig(SERVERS, DOMAINS), spec)}

    files.mount("a1", host, silent_server="10.0.0.254")

    assert host["Dns"] == ["198.18.0.1"]
    assert (tmp_path / "a1").read_text().splitlines() == [
        "search default.shop.orca.internal",
        "nameserver 127.0.0.11",
        "nameserver 198.18.0.1",
        "nameserver 10.0.0.254",
        "options attempts:5 ndots:1",
    ]


@pytest.mark.parametrize(
    ("dots_max", "chosen", "ndots"), [(0, (), 1), (2, (), 3), (0, ("ndots:0",), 1), (1, ("ndots:5",), 5)]
)
def test_ndots_covers_the_names_of_services_and_is_at_least_the_chosen_one(dots_max, chosen, ndots):
    spec = with_options(make_spec(), dns_opt=(*chosen, "rotate"))
    assert resolver_body(DnsConfig(SERVERS, DOMAINS, dots_max), spec)["DnsOptions"] == [f"ndots:{ndots}", "rotate"]


def test_container_in_the_network_of_another_gets_its_file(files, tmp_path):
    files.mount("owner", {"Mounts": [], **resolver_body(DnsConfig(SERVERS, DOMAINS), make_spec())})
    guest = {"Mounts": []}

    files.share("without-a-file", guest)
    files.share("owner", guest)

    assert [(mount["Source"], mount["Target"]) for mount in guest["Mounts"]] == [
        (str(tmp_path / "owner"), "/etc/resolv.conf")
    ]
