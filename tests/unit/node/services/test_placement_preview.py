"""A plan names the nodes that the deploy then uses, or why there are none."""

from collections import Counter

import pytest
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast
from node.services.placement_preview import with_placements
from node.services.request_to_command import plan_services, put_command
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import DeployRequest
from orca.model.nodes.facts import HeldPort
from orca.model.services.views import RolloutState
from orca.model.spec.service import DependencySpec, PlacementSpec, PortSpec, Resources, ServiceMode
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import GROUPS, ThreeNodes
from tests.unit.node.app_data.volumes.cluster import bind

PORT = (PortSpec(port=80, host_port=8080),)
BIG = Resources(cpu_milli=3000)


def plan_and_deploy(cluster, *specs, prune=False):
    """Check the plan against the deploy through node c; return the reasons of unplaced replicas, and the warnings."""
    request, image, before = DeployRequest(specs=specs, prune=prune), cluster.image(), set(cluster.state.allocations)
    command = replace(put_command(request, f"r{cluster.index}", Author(actor="ann"), cluster.at_ms), node="n-c")
    forecast = Forecast(cluster.state, cluster.observed, cluster.at_ms)
    plans, warnings = with_placements(forecast, command, plan_services(cluster.state, request))
    assert cluster.image() == image
    assert not cluster.apply(command).error
    cluster.settle()
    placements = [(plan.service, one) for plan in plans for one in plan.placements]
    actual = Counter((one.service, one.node) for one in cluster.state.allocations.values() if one.id not in before)
    assert {(service, one.node): one.copies for service, one in placements if one.node} == actual
    failed = {spec.id for spec in specs if cluster.record(spec.id).rollout.state is RolloutState.FAILED}
    assert {service for service, one in placements if one.node is None} == failed
    return "".join(one.reason for _, one in placements if one.node is None), "".join(warnings)


@pytest.mark.parametrize("group", GROUPS)
def test_plan_predicts_a_deploy_an_update_and_a_scale_up(group):
    cluster = ThreeNodes.running()
    others = (
        make_spec("z", networks=("other",), ports=PORT),
        make_spec("m", networks=("other",), depends_on=(DependencySpec(service="z"),)),
        make_spec("agent", mode=ServiceMode.GLOBAL),
    )
    for image, replicas in (("web:1", 2), ("web:2", 2), ("web:2", 4)):
        web = make_spec(image=image, replicas=replicas, networks=("other",))
        assert plan_and_deploy(cluster, web, *others, *GROUPS[group]) == ("", "")


def test_replica_that_fits_nowhere_is_reported():
    reason, _ = plan_and_deploy(ThreeNodes.running(), make_spec(resources=Resources(cpu_milli=10**6)))
    assert "needs 1000" in reason


def test_update_without_room_for_its_surge_is_reported():
    cluster = ThreeNodes.running(make_spec(replicas=3, resources=BIG))
    assert "cpu left" in plan_and_deploy(cluster, make_spec(image="web:2", replicas=3, resources=BIG))[0]


def test_pruned_service_frees_its_capacity():
    cluster = ThreeNodes.running(make_spec("old", replicas=3, resources=BIG))
    assert plan_and_deploy(cluster, make_spec(replicas=3, resources=BIG), prune=True) == ("", "")


def test_renamed_service_waits_for_its_port_at_home():
    cluster = ThreeNodes.running()
    for name in ("old", "web"):
        assert plan_and_deploy(cluster, make_spec(name, ports=PORT), prune=True) == ("", "")
    assert cluster.hosts() == ["n-c"]


@pytest.mark.parametrize(("nodes", "part"), [("abc", 0), ("c", 1)])
def test_port_of_the_ingress_is_reported(nodes, part):
    cluster = ThreeNodes.running()
    for name in nodes:
        cluster.change_facts(f"n-{name}", held_ports=(HeldPort(host="127.0.0.1", port=8080, holder="ingress"),))
    assert "8080/tcp is taken by Orca's ingress" in plan_and_deploy(cluster, make_spec(ports=PORT))[part]


@pytest.mark.parametrize("relayed_ports", [(), (8080,)])
def test_port_on_another_node_is_warned_about_unless_every_node_serves_it(relayed_ports):
    cluster = ThreeNodes.running(make_spec("other", resources=BIG, placement=PlacementSpec(node="c")))
    _, warning = plan_and_deploy(cluster, make_spec(ports=PORT, resources=BIG, relayed_ports=relayed_ports))
    assert ("publishes port 8080" in warning) == (not relayed_ports)


def test_user_of_the_docker_socket_is_warned_about():
    _, warning = plan_and_deploy(ThreeNodes.running(), make_spec(mounts=(bind("/var/run/docker.sock"),)))
    assert "only the containers on its own node (c)" in warning


def test_group_that_explicit_placement_splits_is_warned_about():
    specs = (replace(one, placement=PlacementSpec(node=one.name)) for one in GROUPS["socket"])
    assert "does not run on the same node" in plan_and_deploy(ThreeNodes.running(), *specs)[1]
