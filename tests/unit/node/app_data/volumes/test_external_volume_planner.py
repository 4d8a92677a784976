"""Where a volume with an exact Docker name is used, given what each node has."""

import pytest

from consensus.state.commands import ReserveVolumes
from node.app_data.volumes.external_volume_planner import plan_links, survey_keys, without_exact_names
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.errors import ForbiddenError
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec, PlacementSpec, template_of
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster

EXTERNAL = MountOptions(engine_name="exact", is_external=True)


def spec_with(options, **settings):
    return make_spec(mounts=(MountSpec(target="/data", source="exact", options=options),), **settings)


def deploy(spec, responding="abc", **found):
    """Deploy through node b; `found` is the key that each node has."""
    cluster, there = Cluster.running(), PathInfo(kind=PathKind.DIRECTORY)
    keys = survey_keys([spec])
    findings = {f"n-{n}": {key: there if found.get(n) == key else PathInfo() for key in keys} for n in responding}
    links = plan_links(cluster.state, cluster.fleet(), [spec], findings, "n-b", is_confined=False)
    cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=tuple(links.reservations.values())))
    cluster.put(without_exact_names(spec))
    cluster.settle()
    return cluster, links


@pytest.mark.parametrize(
    ("found", "placement", "node"),
    [
        ({"c": "exact"}, None, "n-c"),
        ({"a": "exact", "b": "exact"}, None, "n-b"),
        ({"a": "exact", "b": "exact"}, "a", "n-a"),
    ],
)
def test_service_runs_where_its_external_volume_is(found, placement, node):
    cluster, _ = deploy(spec_with(EXTERNAL, placement=PlacementSpec(node=placement)), **found)
    assert (cluster.where(), cluster.state.volumes["default/exact"].engine_name) == ([node], "exact")


def test_volume_that_binds_a_directory_goes_to_the_node_with_the_directory():
    options = MountOptions(driver_options={"type": "none", "o": "bind", "device": "/srv/pg"})
    assert deploy(spec_with(options), c="/srv/pg")[0].where() == ["n-c"]


def test_missing_external_volume_is_reported_with_the_nodes_that_did_not_respond():
    _, links = deploy(spec_with(EXTERNAL), responding="ab")
    assert (links.reservations, ["c did not respond" in one for one in links.missing]) == ({}, [True])


def test_volume_that_release_0_1_0_made_for_a_name_stays_in_use_and_replaces_nothing():
    spec = spec_with(MountOptions(engine_name="exact"))
    _, links = deploy(spec, a="default/exact", b="exact")
    assert (links.reservations, len(links.warnings)) == ({}, 1)
    assert template_of(without_exact_names(spec)) == template_of(spec_with(None))


def test_data_on_a_node_that_does_not_respond_is_not_replaced_by_a_new_volume():
    cluster, spec = Cluster.running(), spec_with(MountOptions(engine_name="exact"))
    cluster.put(spec_with(None))
    cluster.settle()
    (home,) = cluster.where()
    findings = {node: dict.fromkeys(survey_keys([spec]), PathInfo()) for node in cluster.state.nodes if node != home}
    assert not plan_links(cluster.state, cluster.fleet(), [spec], findings, "n-b", is_confined=False).reservations


def test_limited_token_cannot_link_an_external_volume():
    cluster = Cluster.running()
    with pytest.raises(ForbiddenError, match="may belong to another project"):
        plan_links(cluster.state, cluster.fleet(), [spec_with(EXTERNAL)], {}, "n-b", is_confined=True)
