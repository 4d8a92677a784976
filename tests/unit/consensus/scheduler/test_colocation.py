"""Groups of services, and services that are tied to a host."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.placement_explanation import node_verdicts
from consensus.state.commands import CordonNode, DrainNode, Reservation, ReserveVolumes
from node.app_data.volumes.bind_planner import plan_storage
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.model.spec.connectivity import following, with_network, with_options
from orca.model.spec.job_derivation import DEPLOY_JOB, job_of
from orca.model.spec.service import PlacementSpec, PortSpec, Resources
from orca.model.volumes.storage import local_volumes
from tests.support.consensus.desired_state import make_spec
from tests.unit.consensus.scheduler.three_nodes import GROUPS, ThreeNodes, volumes
from tests.unit.node.app_data.volumes.cluster import bind


def published(address="0.0.0.0", name="web"):
    return make_spec(name, ports=(PortSpec(port=80, host_port=8080, host_ip=address),))


LOOSE = {
    "port": published(),
    "loopback": published("127.0.0.1"),
    "docker": make_spec(mounts=(bind("/var/run/docker.sock", read_only=True),)),
    "tun": with_options(make_spec(), devices=("/dev/net/tun:/dev/net/tun",)),
    "host network": with_network(make_spec(networks=()), mode="host"),
}
STRICT = {
    "address": published("192.0.2.10"),
    "device": with_options(make_spec(), devices=("/dev/ttyUSB7:/dev/ttyUSB0",)),
    "gateway": replace(make_spec(), source=replace(make_spec().source, extra_hosts=("db:host-gateway",))),
    "socket": make_spec(mounts=(bind("/run/mysqld/mysqld.sock"),)),
}
STATELESS = ("socket", "namespace", "address")


def deployed(*specs, node="n-c"):
    cluster = ThreeNodes.running()
    cluster.deploy(*specs, node=node)
    return cluster


def with_data_on_c(group):
    a, b, c = GROUPS[group]
    c = replace(c, mounts=(*c.mounts, bind("/srv/media")))
    cluster = ThreeNodes.running()
    reservation = Reservation(volume=local_volumes(c)[-1].id, path="/srv/media", nodes=("n-c",))
    cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=(reservation,)))
    return cluster, (a, b, c)


@pytest.mark.parametrize("group", GROUPS)
@pytest.mark.parametrize("is_down", [False, True])
def test_group_runs_where_one_member_has_its_data(group, is_down):
    cluster, specs = with_data_on_c(group)
    cluster.put(*specs)
    if is_down:
        cluster.power_off("n-c")
        cluster.run_for(10)
        cluster.power_on("n-c")
    cluster.settle()
    assert cluster.hosts(*"abc") == ["n-c"] * 3


@pytest.mark.parametrize("group", GROUPS)
@pytest.mark.parametrize(
    "fields",
    [{"placement": PlacementSpec(node="b")}, {"resources": Resources(cpu_milli=5000)}, {"ports": published().ports}],
)
def test_group_runs_where_its_most_demanding_member_can(group, fields):
    cluster = ThreeNodes.running()
    cluster.change_facts("n-b", cpu_milli=8000)
    a, b, c = GROUPS[group]
    cluster.deploy(a, following(replace(b, **fields)), c, node="n-b")
    assert cluster.hosts(*"abc") == ["n-b"] * 3


@pytest.mark.parametrize("group", STATELESS)
def test_group_stays_together_through_an_update_an_outage_and_a_drain(group):
    cluster = deployed(*GROUPS[group])
    first = cluster.hosts("a")[0]
    for step in (
        lambda: cluster.restart("default/a"),
        lambda: cluster.power_off(first),
        lambda: cluster.power_on(first),
        lambda: cluster.order(DrainNode, node=cluster.hosts("a")[0]),
        lambda: cluster.stop_docker(cluster.hosts("a")[0]),
    ):
        step()
        cluster.settle()
        (node,) = cluster.hosts("a")
        assert cluster.hosts(*"abc") == [node] * 3
        assert cluster.state.nodes[node].drain is None


def test_members_without_data_fail_over_and_return_to_it():
    cluster, specs = with_data_on_c("address")
    cluster.deploy(*specs)
    cluster.power_off("n-c")
    cluster.settle()
    assert cluster.hosts(*"abc") == ["n-a"] * 2
    cluster.power_on("n-c")
    cluster.settle()
    assert cluster.hosts(*"abc") == ["n-c"] * 3


def test_new_directory_is_created_where_the_group_has_its_files():
    cluster = ThreeNodes.running()
    specs = [make_spec(name, mounts=(*volumes("one"), bind(f"/srv/{name}"))) for name in "ab"]
    findings = {"n-a": {}, "n-b": {"/srv/b": PathInfo(kind=PathKind.FILE)}, "n-c": {}}
    plan = plan_storage(cluster.state, cluster.fleet(), specs, findings, "n-c")
    assert [one.nodes for one in plan.reservations] == [("n-b",)] * 2


def test_common_host_files_make_no_group():
    mounts = (bind("/etc/localtime"), bind("/srv/ca", "/ca", read_only=True), bind("/nfs", "/nfs", shared=True))
    cluster = deployed(*(make_spec(name, mounts=(*mounts, *volumes(name))) for name in "abc"))
    assert cluster.hosts(*"abc") == ["n-a", "n-b", "n-c"]


@pytest.mark.parametrize("spec", (LOOSE | STRICT).values(), ids=(LOOSE | STRICT).keys())
def test_tied_service_stays_on_the_host_of_its_first_deploy_unless_placed_explicitly(spec):
    cluster = deployed(spec)
    cluster.deploy(replace(spec, env={"A": "1"}), node="n-a")
    assert cluster.hosts() == ["n-c"]
    for placement in (PlacementSpec(node="b"), PlacementSpec()):
        cluster.deploy(replace(spec, placement=placement), node="n-a")
        assert cluster.hosts() == ["n-b"]


@pytest.mark.parametrize("tie", LOOSE)
def test_stand_in_serves_until_the_replica_at_home_is_healthy_again(tie):
    cluster = deployed(LOOSE[tie])
    original = cluster.live()
    cluster.power_off("n-c")
    cluster.settle()
    cluster.power_on("n-c")
    cluster.think_all()
    assert cluster.hosts() == ["n-a", "n-c"]
    cluster.settle()
    assert cluster.live() == original


@pytest.mark.parametrize("tie", LOOSE)
def test_tied_service_moves_home_once_that_is_stable(tie):
    cluster = deployed(LOOSE[tie])
    cluster.stop_docker("n-c")
    cluster.settle()
    cluster.start_docker("n-c")
    cluster.run_for(40)
    assert cluster.hosts() == ["n-a"]
    cluster.run_for(10)
    assert cluster.hosts() == ["n-c"]


@pytest.mark.parametrize("tie", STRICT)
def test_service_that_needs_its_host_waits_for_it_and_why_says_so(tie):
    cluster = deployed(STRICT[tie])
    cluster.power_off("n-c")
    cluster.settle()
    assert cluster.hosts() == []
    assert all(one.refusal for one in node_verdicts(cluster.situation(), cluster.fleet(), cluster.record()))
    cluster.remove_node("n-c")
    assert cluster.hosts() == [], "another host has another device, or another database"
    cluster.deploy(STRICT[tie], node="n-b")
    assert cluster.hosts() == ["n-b"]


def test_why_calls_no_node_eligible_that_lacks_the_data():
    cluster = deployed(make_spec(mounts=volumes("one")))
    verdicts = node_verdicts(cluster.situation(), cluster.fleet(), cluster.record())
    assert [one.node for one in verdicts if not one.refusal] == cluster.hosts()


def test_job_of_a_service_runs_on_its_host():
    cluster = deployed(STRICT["gateway"])
    cluster.deploy(job_of(STRICT["gateway"], "web-before", {DEPLOY_JOB: "web"}), node="n-a")
    assert cluster.hosts("web-before") == ["n-c"]


def test_service_whose_port_is_taken_makes_another_host_its_home():
    cluster = deployed(published(name="first"))
    cluster.deploy(published(), node="n-c")
    before = cluster.live()
    cluster.remove("default/first")
    cluster.settle()
    assert cluster.live() == before != []


def test_update_on_a_cordoned_host_does_not_leave_its_device_unused():
    cluster = deployed(STRICT["device"])
    cluster.order(CordonNode, node="n-c")
    cluster.deploy(replace(STRICT["device"], env={"A": "1"}))
    assert cluster.hosts() == ["n-c"]


def test_upgrade_makes_the_present_host_the_home():
    cluster = ThreeNodes.running(published(), upgraded=False)
    before = cluster.live()
    cluster.upgrade()
    cluster.deploy(published(), node="n-c")
    assert cluster.live() == before
    assert cluster.record().home == before[0].node != "n-c"
