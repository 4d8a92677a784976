"""Additional replicas see the same volume, a database is never opened twice, and old splits can be undone."""

import pytest
from msgspec.structs import replace

from consensus.state.commands.volume_transfers import RemoveVolume
from node.app_data.volumes.scaling_checks import review_scaling
from node.monitoring.doctor.project_checks import volume_findings
from orca.errors import ConflictError
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.service import MountSpec, PlacementSpec, PortSpec
from orca.specs.file_loader import load_path
from tests.unit.consensus.volume_cluster import DATA, A, B, C, VolumeCluster, database, mount
from tests.unit.node.app_data.volumes.cluster import bind

ONE_PER_NODE = PlacementSpec(copies_per_node_max=1)


def compose(*volumes, **fields):
    return database(*volumes, healthcheck=Healthcheck(), **fields)


def scale(cluster, replicas):
    assert not cluster.scale("default/web", replicas).error
    cluster.settle()


def review(cluster, replicas):
    spec = cluster.record().spec
    return review_scaling(cluster.state, spec, spec.replicas, replicas)


def split_cluster(replicas=2):
    """Return a cluster in which a Compose service has one copy per replica, as earlier releases made them."""
    cluster = VolumeCluster.running(compose(replicas=replicas, placement=ONE_PER_NODE))
    before = [allocation.id for allocation in cluster.copies()]
    cluster.deploy(compose(replicas=replicas))
    assert [allocation.id for allocation in cluster.copies()] == before
    return cluster


@pytest.mark.parametrize("settings", ["", "restart: always", "restart: always, healthcheck: {disable: true}"])
@pytest.mark.parametrize("volume", ["data", "/srv/data"])
@pytest.mark.parametrize("first_count", [1, 3])
def test_replicas_of_a_compose_file_run_on_the_node_with_the_volume(tmp_path, settings, volume, first_count):
    service = f"{{image: web, scale: {first_count}, volumes: ['{volume}:/data'], {settings}}}"
    (tmp_path / "compose.yaml").write_text(f"name: default\nservices: {{web: {service}}}\nvolumes: {{data: {{}}}}")
    cluster = VolumeCluster.running(*load_path(tmp_path / "compose.yaml").specs)
    scale(cluster, 4)
    assert cluster.where() == [A] * 4


def test_service_without_compose_settings_grows_on_its_volume():
    cluster = VolumeCluster.running()
    scale(cluster, 2)
    assert cluster.where() == [A, A]


def test_replicas_stay_with_their_worker_through_an_update_and_a_move():
    cluster = VolumeCluster.running(compose(), compose(name="worker"))
    scale(cluster, 2)
    cluster.deploy(compose(replicas=2, image="web:2"))
    cluster.move("done")
    scale(cluster, 3)
    assert cluster.where() + cluster.where("worker") == [B] * 4


def test_new_replica_waits_while_the_node_with_the_volume_is_down():
    cluster = VolumeCluster.running(compose())
    cluster.lose("a")
    scale(cluster, 2)
    assert cluster.owners() == [A]


def test_volume_that_is_added_to_spread_replicas_exists_once():
    cluster = VolumeCluster.running(replace(compose(replicas=3), mounts=()))
    cluster.deploy(compose(replicas=3))
    assert cluster.where() == cluster.owners() * 3


@pytest.mark.parametrize("spec", [database(replicas=3), compose(replicas=3, image="etcd:3", placement=ONE_PER_NODE)])
def test_clustered_software_keeps_a_volume_per_replica(spec):
    cluster = VolumeCluster.running(spec)
    assert cluster.where() == [A, B, C]
    assert not list(volume_findings(cluster.state))


def test_members_of_a_database_cluster_never_share_a_node():
    assert len(VolumeCluster.running(database(replicas=5, image="cassandra")).where()) == 4


@pytest.mark.parametrize(
    "spec",
    [
        compose(image="registry.test:5000/library/redis:7"),
        compose(bind("/srv/db"), image="mariadb"),
        compose(MountSpec("/var/lib/postgresql/data", source="data"), image="shop-db"),
        compose(mount("data", shared=True), image="postgres"),
        database(image="mongo"),
    ],
)
def test_database_gets_no_second_replica(spec):
    cluster = VolumeCluster.running(spec)
    with pytest.raises(ConflictError, match="keeps a database"):
        review(cluster, 2)
    scale(cluster, 2)  # as the autoscaler, a rollback or an older node would
    assert cluster.where() == [A]


def test_replicas_that_cannot_share_a_node_are_rejected():
    with pytest.raises(ConflictError, match="port 8000"):
        review(VolumeCluster.running(compose(ports=(PortSpec(80, host_port=8000),))), 2)
    with pytest.raises(ConflictError, match="allows only 1"):
        review(VolumeCluster.running(compose(placement=ONE_PER_NODE), compose(name="worker")), 2)


def test_split_keeps_its_replicas_and_new_ones_join_the_main_copy():
    cluster = split_cluster()
    cluster.deploy(compose(replicas=3, image="web:2"))
    cluster.deploy(compose(mount("data", read_only=True), name="reader"))
    assert (cluster.where(), cluster.where("reader")) == ([A, B, A], [A])
    (finding,) = volume_findings(cluster.state)
    assert "`orca volume rm default/data --from b`" in finding.mend


def test_copies_are_removed_one_by_one_but_never_in_use_or_last():
    cluster = split_cluster(3)
    assert "`orca scale web=1`" in cluster.refusal(RemoveVolume, volume=DATA, removal="r", copy_on=B)
    scale(cluster, 1)
    for node in (B, C):
        with pytest.raises(ConflictError, match="would not see the files"):
            review(cluster, 3)
        cluster.do(RemoveVolume, volume=DATA, removal="r", copy_on=node)
    assert cluster.leftovers() == [("delete", B), ("delete", C)]
    assert "no other node" in cluster.refusal(RemoveVolume, volume=DATA, removal="r", copy_on=A)
    review(cluster, 3)
    scale(cluster, 3)
    assert cluster.where() == [A] * 3
    assert not list(volume_findings(cluster.state))


def test_removing_a_lost_copy_lets_its_replica_join_the_other():
    cluster = split_cluster()
    cluster.remove_node(B)
    assert "no other node" in cluster.refusal(RemoveVolume, volume=DATA, removal="r", copy_on=A)
    cluster.order(RemoveVolume, volume=DATA, removal="r", copy_on=B)
    assert cluster.where() == [A, A]
