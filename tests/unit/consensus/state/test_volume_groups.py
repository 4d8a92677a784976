"""Which volumes can only move together, and which replicas go with them."""

import pytest

from consensus.state.queries.volumes.groups import groups_on, is_inside, outermost
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.spec.service import PlacementSpec, ServiceMode
from tests.unit.consensus.volume_cluster import DATA, WAL, A, B, VolumeCluster, database, mount
from tests.unit.node.app_data.volumes.cluster import bind, stateful

ON_A = PlacementSpec(node="a")


def groups(cluster, node=A):
    return [
        ([one.path or one.id for one in group.volumes], [service.partition("/")[2] for service, _ in group.replicas])
        for group in groups_on(cluster.state, node)
    ]


def test_services_that_share_a_volume_form_one_group():
    cluster = VolumeCluster.running(
        database("data", "wal"), database("wal", "x", name="second"), database("y", name="apart", placement=ON_A)
    )
    assert groups(cluster) == [([DATA, WAL, "default/x"], ["second", "web"]), (["default/y"], ["apart"])]
    assert cluster.group(DATA, B) is None


@pytest.mark.parametrize("is_stopped", [False, True])
def test_reader_joins_the_groups_that_it_reads(is_stopped):
    reader = database(mount("data", read_only=True), mount("wal", read_only=True), name="reader")
    cluster = VolumeCluster.running(database(), database("wal", name="other", placement=ON_A), reader)
    if is_stopped:
        cluster.stop("default/reader")
        cluster.settle()
    assert groups(cluster) == [([DATA, WAL], ["other", "reader", "web"])]


def test_nested_binds_form_one_group_even_across_projects():
    cluster = VolumeCluster.running(
        database(bind("/srv/app")),
        database(bind("/srv/app/db"), name="inner", project="shop", placement=ON_A),
        database(bind("/srv/app2"), name="sibling", placement=ON_A),
    )
    assert groups(cluster) == [(["/srv/app", "/srv/app/db"], ["web", "inner"]), (["/srv/app2"], ["sibling"])]


def test_shared_and_disposable_mounts_belong_to_no_group():
    cluster = VolumeCluster.running(database("data", bind("/mnt/nfs", "/nfs", shared=True), mount("c", is_data=False)))
    assert groups(cluster) == [([DATA], ["web"])]


def test_global_service_owns_nothing_but_joins_the_group_that_it_mounts():
    cluster = VolumeCluster.running(database(mode=ServiceMode.GLOBAL))
    assert [groups(cluster, node.id) for node in cluster.nodes] == [[]] * 4
    cluster = VolumeCluster.running(database(), database(name="agent", mode=ServiceMode.GLOBAL))
    assert (groups(cluster), groups(cluster, B)) == ([([DATA], ["agent", "web"])], [])


def test_scaled_down_slot_keeps_its_group_and_returns_to_the_moved_data():
    cluster = VolumeCluster.running(stateful("image", replicas=2))
    cluster.scale("default/web", 1)
    cluster.settle()
    (group,) = groups_on(cluster.state, B)
    assert group.replicas == (("default/web", 1),)
    cluster.move("done", volume=group.volumes[0].id, source=B, target="n-d")
    cluster.scale("default/web", 2)
    cluster.settle()
    assert cluster.where() == [A, "n-d"]


def test_orphan_is_a_group_without_replicas():
    cluster = VolumeCluster.running()
    cluster.remove("default/web")
    cluster.settle()
    assert groups(cluster) == [([DATA], [])]


@pytest.mark.parametrize(
    ("path", "directory", "expected"),
    [("/a/b", "/a", True), ("/a", "/a/", True), ("/ab", "/a", False), ("/a", "/a/b", False), ("", "", False)],
)
def test_is_inside_detects_nested_paths(path, directory, expected):
    assert is_inside(path, directory) is expected


def test_outermost_keeps_named_volumes_and_each_outer_path_once():
    volumes = [VolumeRef(id=str(at), path=path) for at, path in enumerate(("/a/b", "", "/a", "", "/a", "/c"))]
    assert [one.id for one in outermost(volumes)] == ["1", "3", "2", "5"]
