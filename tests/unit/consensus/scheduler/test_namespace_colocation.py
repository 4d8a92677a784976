"""A service follows the one whose namespace it joins, and never overlaps with itself on a host resource."""

from consensus.state.commands import DrainNode
from orca.model.spec.connectivity import following, with_network, with_options
from orca.model.spec.container_options import DeviceRequest
from orca.model.spec.service import PlacementSpec
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster

GUEST = following(with_network(make_spec("guest", replicas=1, networks=()), mode="service:vpn"))


def test_guest_moves_when_its_owner_is_deployed_elsewhere():
    cluster = Cluster.running(make_spec("vpn", replicas=1, placement=PlacementSpec(node="n-b")), GUEST)
    assert cluster.where("guest") == ["n-b"]
    cluster.put(make_spec("vpn", replicas=1, placement=PlacementSpec(node="n-c")))
    cluster.settle()
    assert cluster.where("guest") == cluster.where("vpn") == ["n-c"]


def test_guest_moves_with_its_owner_on_a_drain():
    cluster = Cluster.running(make_spec("vpn", replicas=1), GUEST)
    (home,) = cluster.where("vpn")
    cluster.order(DrainNode, node=home)
    assert cluster.where("guest") == cluster.where("vpn") != [home]


def test_host_mode_is_updated_stop_first():
    cluster = Cluster.running(with_network(make_spec(replicas=1, networks=()), mode="host"))
    cluster.put(with_network(make_spec(image="web:2", replicas=1, networks=()), mode="host"))
    cluster.think_all()
    assert cluster.where() == []
    cluster.settle()
    assert len(cluster.where()) == 1


def test_shared_gpus_need_a_node_that_has_one():
    assert Cluster.running(with_options(make_spec(), gpus=(DeviceRequest(),))).where() == []
