"""The ports that `plan` and `doctor` call public."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ReserveVolumes
from node.core.ingress.published_ports import public_port_findings, public_ports
from orca.model.spec.service import PortSpec, WasmModule
from tests.support.consensus.desired_state import Cluster, make_spec


def adopting(*numbers):
    cluster = Cluster()
    cluster.apply(ReserveVolumes(at_ms=1, reservations=(), open_ports={"default/web": numbers}))
    return cluster


@pytest.mark.parametrize(
    ("address", "is_public"),
    [("0.0.0.0", True), ("[::]", True), ("10.0.0.5", True), ("127.0.0.2", False), ("[::1]", False)],
)
def test_every_address_but_loopback_is_public_and_only_for_containers(address, is_public):
    spec = make_spec(ports=(PortSpec(port=80), PortSpec(port=80, host_port=8080, host_ip=address)))
    cluster = adopting(8080)
    assert [one.host_port for one in public_ports(cluster.state, spec)] == [8080] * is_public
    assert not public_ports(cluster.state, replace(spec, source=WasmModule(module="sha256:a")))
    assert not public_ports(Cluster().state, spec), "a new port obeys the firewall"


def test_doctor_names_the_ports_until_the_service_is_stopped():
    cluster = adopting(*range(1, 13))
    cluster.put(make_spec(ports=tuple(PortSpec(port=80, host_port=n, host_ip="::") for n in range(1, 13))))
    (finding,) = public_port_findings(cluster.state)
    assert "[::]:10/tcp and 2 more" in finding.message
    cluster.stop("default/web")
    assert not list(public_port_findings(cluster.state))
