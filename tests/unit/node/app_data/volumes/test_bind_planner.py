"""Where a deploy sends bind mounts, given what each node has at their paths."""

import pytest

from consensus.state.commands import ConfirmVolume, ReserveVolumes
from node.app_data.volumes.bind_planner import plan_storage
from node.runtime.bind_source_inspection import PathInfo, PathKind
from orca.errors import ConflictError
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountSpec, PlacementSpec, ServiceMode
from orca.model.volumes.storage import image_volume_name
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import Cluster, bind, stateful

FULL = PathInfo(kind=PathKind.DIRECTORY, has_data=True)
EMPTY = PathInfo(kind=PathKind.DIRECTORY)


def deploy(cluster, *specs, **found):
    """Deploy through node b; `found` is what nodes have at /srv/pg."""
    findings = {f"n-{name}": {"/srv/pg": found.get(name, PathInfo())} for name in "abc"}
    plan = plan_storage(cluster.state, cluster.fleet(), specs, findings, "n-b")
    cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=plan.reservations))
    cluster.put(*plan.specs)
    cluster.settle()
    return " ".join(plan.warnings)


@pytest.mark.parametrize(
    ("found", "node", "warning"),
    [
        ({}, "n-b", "empty directory on b"),
        ({"c": EMPTY}, "n-c", ""),
        ({"b": EMPTY, "c": FULL}, "n-c", ""),
        ({"a": FULL, "b": FULL}, "n-b", "not the files at that path on a"),
    ],
)
def test_bind_goes_to_the_node_with_the_files(found, node, warning):
    cluster = Cluster.running()
    warnings = deploy(cluster, stateful("bind"), **found)
    assert cluster.where() == [node]
    assert warning in warnings if warning else not warnings


def test_constraint_decides_where_a_new_directory_goes_but_never_hides_existing_data():
    spec = stateful("bind", placement=PlacementSpec(node="c"))
    fresh, populated = Cluster.running(), Cluster.running()
    deploy(fresh, spec)
    deploy(populated, spec, b=FULL)
    assert (fresh.where(), populated.where()) == (["n-c"], [])


def test_new_directory_is_created_beside_the_existing_data():
    cluster = Cluster.running()
    deploy(cluster, make_spec(mounts=(bind("/srv/logs", "/logs"), bind("/srv/pg"))), c=FULL)
    assert cluster.where() == ["n-c"]


def test_services_that_share_a_volume_get_their_directories_on_one_node():
    cluster, shared = Cluster.running(), MountSpec("/shared", source="shared")
    deploy(cluster, make_spec("api", mounts=(shared,)), make_spec(mounts=(shared, bind("/srv/pg"))), c=FULL)
    assert cluster.where() == cluster.where("api") == ["n-c"]


def test_reader_of_a_subdirectory_follows_the_writer():
    cluster = Cluster.running()
    deploy(cluster, make_spec("api", mounts=(bind("/srv/pg/log", read_only=True),)), stateful("bind"), c=FULL)
    assert cluster.where() == cluster.where("api") == ["n-c"]


def test_read_only_path_restricts_placement_only_if_some_node_lacks_it():
    spec = make_spec(replicas=3, mounts=(bind("/srv/pg", read_only=True),))
    some, every = Cluster.running(), Cluster.running()
    deploy(some, spec, c=FULL)
    deploy(every, spec, a=FULL, b=FULL, c=FULL)
    assert some.where() == ["n-c"] * 3
    assert every.state.volumes == {}


def test_socket_is_not_data_whatever_its_name():
    cluster = Cluster.running()
    deploy(cluster, stateful("bind"), a=PathInfo(kind=PathKind.SPECIAL))
    assert cluster.state.volumes == {}


@pytest.mark.parametrize("kind", ["named", "image", "bind"])
def test_missing_directory_never_replaces_data(kind):
    with pytest.raises(ConflictError, match="/other/pg"):
        deploy(Cluster.running(stateful(kind)), make_spec(mounts=(bind("/other/pg"),)))


@pytest.mark.parametrize("old", [MountSpec("/data", source="data"), bind("/old"), bind("/old", shared=True)])
@pytest.mark.parametrize("options", [{}, {"shared": True}, {"must_exist": True}])
def test_directory_replaces_data_only_once_it_has_files(old, options):
    cluster, moved = Cluster.running(make_spec(mounts=(old,))), make_spec(mounts=(bind("/srv/pg", **options),))
    with pytest.raises(ConflictError, match="empty or does not exist"):
        deploy(cluster, moved, a=EMPTY)
    assert "no longer mounts volume" in deploy(cluster, moved, a=FULL)


@pytest.mark.parametrize(("old", "new"), [("image", "named"), ("bind", "named"), ("named", "image"), ("bind", "image")])
def test_other_kind_of_volume_starts_empty_only_after_a_removal(old, new):
    cluster = Cluster.running(stateful(old))
    with pytest.raises(ConflictError, match="the empty volume"):
        deploy(cluster, stateful(new))
    cluster.remove("default/web")
    cluster.settle()
    deploy(cluster, stateful(new))
    assert cluster.serving("default/web") == 1


def test_image_volume_can_be_mounted_under_its_name():
    named = make_spec(mounts=(MountSpec("/data", source=image_volume_name("web", 0, "/data")),))
    assert not deploy(Cluster.running(stateful("image")), named)


@pytest.mark.parametrize(
    "mount", [MountSpec("/data", source="other"), MountSpec("/data", source="data", is_data=False)]
)
def test_renamed_or_disposable_volume_warns_and_is_rejected_for_a_database(mount):
    assert "no longer" in deploy(Cluster.running(stateful("named")), make_spec(mounts=(mount,)))
    with pytest.raises(ConflictError):
        deploy(Cluster.running(stateful("named")), make_spec(image="redis:7", mounts=(mount,)))


def test_local_volume_that_is_marked_shared_stays_on_its_node():
    cluster = Cluster.running(stateful("named"))
    assert "stays on one node" in deploy(cluster, make_spec(mounts=(MountSpec("/data", source="data", shared=True),)))
    cluster.lose("a")
    cluster.settle()
    assert set(cluster.where()) <= {"n-a"}


def test_local_volume_cannot_become_a_network_volume_under_its_name():
    options = MountOptions(driver_options={"type": "nfs", "device": ":/data"})
    spec = make_spec(mounts=(MountSpec("/data", source="data", shared=True, options=options),))
    with pytest.raises(ConflictError, match="only on a"):
        deploy(Cluster.running(stateful("named")), spec)


def test_bind_becomes_shared_only_if_every_node_has_the_same_directory():
    own, copied = (PathInfo(kind=FULL.kind, has_data=True, fingerprint=f"directory:x inode={n}") for n in (7, 8))
    cluster, shared = Cluster.running(stateful("bind")), make_spec(mounts=(bind("/srv/pg", shared=True),))
    for other in (PathInfo(), EMPTY, copied):
        with pytest.raises(ConflictError, match="cannot be shared"):
            deploy(cluster, shared, a=own, b=own, c=other)
    while_owner_is_down = {node: {"/srv/pg": EMPTY} for node in ("n-b", "n-c")}
    with pytest.raises(ConflictError, match="cannot be shared"):
        plan_storage(cluster.state, cluster.fleet(), [shared], while_owner_is_down, "n-b")
    deploy(cluster, shared, a=own, b=own, c=own)
    assert cluster.record().spec.mounts[0].shared


def test_service_with_data_cannot_become_global():
    with pytest.raises(ConflictError, match="every other node"):
        deploy(Cluster.running(stateful("named")), stateful("named", mode=ServiceMode.GLOBAL))


def test_update_that_excludes_the_node_with_the_data_is_rejected():
    with pytest.raises(ConflictError, match="default/data on a"):
        deploy(Cluster.running(stateful("named")), stateful("named", 2, placement=PlacementSpec(node="c")))


def test_lost_volumes_of_one_replica_are_restored_to_one_node():
    cluster = Cluster.running(make_spec(mounts=(MountSpec("/data", source="data"), MountSpec("/wal", source="wal"))))
    cluster.remove_node("n-a")
    assert cluster.volumes.restore_target("default", "data", "c") == "n-c"
    cluster.apply(
        ConfirmVolume(at_ms=cluster.at_ms, volume="default/data", node="n-c", fingerprint="x", replaces="n-a")
    )
    assert cluster.volumes.restore_target("default", "wal", None) == "n-c"
    with pytest.raises(ConflictError):
        cluster.volumes.restore_target("default", "wal", "b")


@pytest.mark.parametrize(("placement", "count"), [(PlacementSpec(), 1), (PlacementSpec(copies_per_node_max=1), 2)])
def test_seed_goes_to_every_node_that_gets_a_directory_of_its_own(placement, count):
    cluster = Cluster.running()
    spec = stateful("bind", replicas=2, placement=placement)
    plan = plan_storage(cluster.state, cluster.fleet(), [spec], {f"n-{name}": {} for name in "abc"}, "n-b", ["/srv"])
    (reservation,) = plan.reservations
    assert len(reservation.nodes) == count
    assert "empty directory" not in " ".join(plan.warnings)
