"""Every kind of storage is updated stop-first, pins its replica, and blocks the service when it is lost."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import AcceptEmptyVolumes, ConfirmVolume, DrainNode, ReportMissingVolume
from consensus.state.queries.volumes.locations import describe_volumes_on
from orca.model.spec.job_derivation import SCHEDULED, job_of
from orca.model.spec.service import DependencySpec, MountSpec, ServiceMode
from orca.model.volumes.storage import volumes_of
from tests.support.consensus.desired_state import make_spec
from tests.unit.node.app_data.volumes.cluster import KINDS, Cluster, bind, stateful

each_kind = pytest.mark.parametrize("kind", KINDS)


@each_kind
def test_update_stops_the_writer_first_and_stays_with_the_data(kind):
    cluster = Cluster.running(stateful(kind))
    home = cluster.where()
    cluster.put(make_spec("filler", replicas=1), stateful(kind, 2))
    cluster.think_all()
    assert cluster.where() == []
    cluster.settle()
    assert cluster.where() == home


@each_kind
def test_explicit_start_first_overlaps_but_is_still_pinned(kind):
    deploy = {"allows_overlap": True}
    cluster = Cluster.running(stateful(kind, deploy=deploy))
    (home,) = cluster.where()
    cluster.put(stateful(kind, 2, deploy=deploy))
    cluster.think_all()
    assert cluster.where() == [home, home]
    cluster.settle()
    cluster.order(DrainNode, node=home)
    assert cluster.where() == [home]


@pytest.mark.parametrize(
    "mount",
    [
        bind("/var/run/docker.sock"),
        bind("/etc/localtime"),
        bind("/dev/dri"),
        bind("/srv/media", read_only=True),
        bind("/srv/cache", is_data=False),
    ],
)
def test_mounts_without_data_are_updated_start_first(mount):
    cluster = Cluster.running(make_spec(mounts=(mount,)))
    cluster.put(make_spec(image="web:2", mounts=(mount,)))
    cluster.think_all()
    assert len(cluster.where()) == 2
    assert cluster.state.volumes == {}


def test_shared_path_moves_on_drain_and_is_still_stop_first():
    mounts = (bind("/mnt/nfs", shared=True),)
    cluster = Cluster.running(make_spec(mounts=mounts))
    (before,) = cluster.where()
    cluster.order(DrainNode, node=before)
    (after,) = cluster.where()
    assert after != before
    cluster.put(make_spec(image="web:2", mounts=mounts))
    cluster.think_all()
    assert cluster.where() == []


@each_kind
def test_removed_node_blocks_the_service_until_empty_data_is_accepted(kind):
    cluster = Cluster.running(stateful(kind))
    (home,) = cluster.where()
    (volume,) = volumes_of(stateful(kind))
    assert describe_volumes_on(cluster.state, home) == (f"{volume.label}, used by web",)
    cluster.remove_node(home)
    for attempt in (cluster.restart, cluster.remove):
        attempt("default/web")
        cluster.put(stateful(kind, 2))
        cluster.settle()
        assert cluster.where() == []
    assert "--accept-empty" in cluster.plan.blocked["default/web"]
    cluster.order(AcceptEmptyVolumes, service="default/web")
    assert len(cluster.where()) == 1
    assert cluster.record().rollout.state.value == "completed"


@each_kind
def test_replica_follows_its_restored_volume_once(kind):
    cluster = Cluster.running(stateful(kind))
    cluster.remove_node("n-a")
    (volume,) = volumes_of(stateful(kind))
    restored = ConfirmVolume(at_ms=cluster.at_ms, volume=volume.id, node="n-c", fingerprint="x", replaces="n-a")
    assert not cluster.apply(restored).error
    assert cluster.apply(replace(restored, node="n-b")).error == "conflict"
    cluster.settle()
    assert cluster.where() == ["n-c"]


@pytest.mark.parametrize("mode", ServiceMode)
def test_missing_volume_blocks_only_its_own_replica(mode):
    cluster = Cluster.running(stateful("named", mode=mode, replicas=3))
    first = cluster.copies()[0]
    cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, volume="default/data", node=first.node, fingerprint="x"))
    cluster.apply(ReportMissingVolume(at_ms=cluster.at_ms, volume="default/data", allocation=first.id))
    cluster.settle()
    assert sorted([*cluster.where(), first.node]) == ["n-a", "n-b", "n-c"]
    cluster.order(AcceptEmptyVolumes, service="default/web")
    assert sorted(cluster.where()) == ["n-a", "n-b", "n-c"]


@pytest.mark.parametrize("read_only", [False, True])
def test_services_deployed_together_share_the_node_of_their_volume(read_only):
    other = make_spec(
        "api", replicas=2 if read_only else 1, mounts=(MountSpec("/d", source="data", read_only=read_only),)
    )
    cluster = Cluster.running(stateful("named"), other)
    assert set(cluster.where("api")) == set(cluster.where())


def test_schema_1_records_nothing_new_and_the_upgrade_pins_running_binds():
    cluster = Cluster.running(stateful("bind"), upgraded=False)
    before = cluster.copies()
    assert cluster.state.volumes == {}
    cluster.upgrade()
    assert cluster.copies() == before
    cluster.remove_node(before[0].node)
    assert cluster.where() == []


def test_rollback_to_an_unresolved_revision_keeps_the_image_volumes():
    cluster = Cluster.running(make_spec())
    cluster.put(stateful("image", 2))
    cluster.settle()
    cluster.roll_back("default/web", 1)
    assert volumes_of(cluster.record().spec) == volumes_of(stateful("image"))


def test_finished_runs_leave_one_home_per_node():
    cluster = Cluster.running()
    for number in range(5):
        run = job_of(stateful("bind"), f"run-{number}", {SCHEDULED: "web"})
        cluster.put(run)
        cluster.think_all()
        cluster.remove(run.id)
    (record,) = cluster.state.volumes.values()
    assert len(record.homes) == 1


def test_dependent_service_is_replaced_while_its_database_waits_for_the_host():
    cluster = Cluster.running(stateful("named"), make_spec("api", depends_on=(DependencySpec("web"),)))
    lost = {*cluster.where(), *cluster.where("api")}
    for node in lost:
        cluster.lose(node.removeprefix("n-"))
    cluster.at_ms += 60_000
    cluster.think_all()
    assert len(set(cluster.where("api")) - lost) == 1
    assert set(cluster.where()) <= lost
