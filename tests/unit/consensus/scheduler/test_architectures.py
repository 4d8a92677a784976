"""Replicas and standbys go only to the nodes whose CPUs run their images."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import snapshot_nodes
from consensus.state.queries.services.host_ties import host_tie
from orca.model.images.pins import ImagePin, with_pin
from orca.model.nodes.architectures import linux_architectures
from orca.model.spec.job_derivation import job_of
from orca.model.spec.service import ImageOrigin, PlacementSpec, PortSpec, ServiceMode, template_hash
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.consensus.scheduler.three_nodes import ThreeNodes

BUILT = ImagePin(digest="content:a", origin=ImageOrigin(fingerprint="a", node="n-a"))
"""As an earlier release pinned it, without architectures."""
PULLED = replace(BUILT, digest="sha256:a")
ANYWHERE = PlacementSpec()
ON_ARM = PlacementSpec(architecture="arm64")
EMULATED = PlacementSpec(constraints=("arch == aarch64",))


@pytest.fixture
def world():
    """The nodes a and b are x86, and c is ARM."""
    made = ThreeNodes(nodes=tuple(map(make_node, "abc")))
    made.change_facts("n-c", architecture="aarch64")
    return made


def sites_of(world):
    return snapshot_nodes({node.id: node for node in world.nodes}, world.state.nodes)


@pytest.mark.parametrize("mode", ServiceMode)
@pytest.mark.parametrize(
    ("pin", "placement", "names"),
    [
        (BUILT, ANYWHERE, "ab"),
        (BUILT.with_architectures(("arm64",)), ANYWHERE, "c"),
        (PULLED, ANYWHERE, "abc"),
        (PULLED.with_architectures(("amd64",)), ANYWHERE, "ab"),
        (PULLED.with_architectures(("386",)), ANYWHERE, "ab"),
        (PULLED.with_architectures(("amd64", "arm64")), ANYWHERE, "abc"),
        (PULLED.with_architectures(("amd64", "arm64")), ON_ARM, "c"),
        (PULLED.with_architectures(("amd64",)), EMULATED, "c"),
        (ImagePin(), ON_ARM, "c"),
    ],
)
def test_replicas_run_only_where_their_image_does(world, mode, pin, placement, names):
    spec = with_pin(make_spec(replicas=3, mode=mode, placement=placement), pin)
    sites = sites_of(world)

    world.deploy(spec)

    expected = {f"n-{name}" for name in names}
    assert set(world.hosts()) == expected
    assert {site.id for site in sites if check_static_fit(job_of(spec, "run", {}), site) is None} == expected


def test_replacements_avoid_the_other_architecture_while_the_builder_is_down(world):
    world.deploy(with_pin(make_spec(replicas=4), BUILT.with_architectures(("amd64",))))

    world.power_off("n-a")
    world.run_for(120)

    assert world.hosts() == ["n-b"] * 4


def test_reasons_name_both_architectures(world):
    x86, _, arm = sites_of(world)
    spec = with_pin(make_spec(placement=ON_ARM), BUILT)

    assert check_static_fit(spec, x86).reason == "is amd64, but the service's platform is arm64"
    assert check_static_fit(spec, arm).reason == "is arm64, but the image is only for amd64"


def test_node_of_another_architecture_gets_no_standby():
    world = FailoverWorld.running(with_pin(app(), BUILT.with_architectures(("amd64",))), arm="a")

    assert set(world.group.members) == {"n-b", "n-c"}
    (gap,) = world.view().protection.gaps
    assert "no writes while one is down (a: is arm64, but the image is only for amd64" in gap.problem


def test_project_on_three_nodes_of_its_architecture_is_protected_unless_a_service_needs_the_fourth():
    database = with_pin(app("db"), BUILT.with_architectures(("amd64",)))
    world = FailoverWorld.running(database, nodes="abcd", arm="a")
    assert world.view().protection.label == "protected"

    world.put(app("web", volume="", placement=ON_ARM))
    world.run()

    (gap,) = world.view().protection.gaps
    assert gap.problem.startswith("web would stay down without a")


def test_platform_and_architectures_keep_the_replicas_and_their_host():
    before = with_pin(make_spec(ports=(PortSpec(port=80, host_port=80, host_ip="192.0.2.1"),)), BUILT)
    pin = BUILT.with_architectures(("arm64",))

    for after in (with_pin(before, pin), replace(before, placement=ON_ARM)):
        assert template_hash(after) == template_hash(before)
        assert host_tie(after).is_strict


def test_attestations_and_other_systems_in_a_manifest_list_are_no_architectures():
    platforms = ["linux/arm/v7", "unknown/unknown", "windows/amd64", "linux/arm64", "linux/", "None/None"]

    assert linux_architectures(platforms) == ("arm", "arm64")
