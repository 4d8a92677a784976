"""A change never adds a writer to a volume beside a service that it does not name."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume, Reservation, ReserveVolumes
from consensus.state.queries.volumes.writers import added_writers, engine_name_of, linked_writers
from node.runtime.docker.ownership import volume_name
from orca.model.spec.job_derivation import ONE_OFF, job_of
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import MountKind, MountSpec, PlacementSpec
from orca.model.volumes.storage import volumes_of
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded

NAMED = MountSpec(target="/data", source="pgdata")
BIND = MountSpec(target="/data", kind=MountKind.BIND, source="/srv/pg")
NFS = MountOptions(driver_options={"type": "nfs", "o": "addr=10.0.0.9,rw", "device": ":/pg"})


def writer(name, mount=NAMED, image="postgres:15", node="a", **fields):
    return make_spec(name, image, mounts=(mount,), placement=PlacementSpec(node=node), **fields)


def reserve(cluster, spec, node="n-a", **fields):
    (volume,) = volumes_of(spec)
    wanted = Reservation(volume=volume.id, path=volume.path, nodes=(node,), **fields)
    cluster.apply(ReserveVolumes(at_ms=cluster.at_ms, reservations=(wanted,)))


def assert_rejected(cluster, change, advice="orca rm db"):
    before = cluster.image()
    outcome = change()
    assert outcome.error == "conflict"
    assert advice in outcome.message
    assert cluster.image() == before


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (NAMED, NAMED),
        (NAMED, replace(NAMED, target="/elsewhere")),
        (BIND, BIND),
        (BIND, replace(BIND, source="/srv/pg/15")),
        (BIND, replace(BIND, source="/srv")),
        (BIND, replace(NAMED, options=MountOptions(driver_options={"o": "bind", "device": "/srv/pg"}))),
        (replace(BIND, shared=True), replace(BIND, shared=True)),
        (replace(NAMED, shared=True, options=NFS), replace(NAMED, source="other", shared=True, options=NFS)),
    ],
)
def test_renamed_service_is_rejected_unless_the_deploy_removes_the_old_one(old, new):
    cluster = Upgraded.running(writer("db", old))
    assert_rejected(cluster, lambda: cluster.put(writer("database", new)))
    cluster.deploy(writer("database", new), prune=("default",))
    assert list(cluster.state.services) == ["default/database"]


@pytest.mark.parametrize("idle", [lambda one: one.stop("default/db"), lambda one: one.scale("default/db", 0)])
def test_old_service_counts_while_it_could_start_again(idle):
    cluster = Upgraded.running(writer("db"))
    idle(cluster)
    cluster.settle()
    assert_rejected(cluster, lambda: cluster.put(writer("database")))


def test_services_of_one_deploy_share_and_are_then_updated_separately():
    cluster = Upgraded.running(writer("db"))
    cluster.deploy(writer("db"), writer("tool"))
    cluster.deploy(writer("tool", image="tool:2"))
    assert not cluster.roll_back("default/tool", 1).error
    assert_rejected(cluster, lambda: cluster.put(writer("tool"), writer("database")))


def test_readers_disposable_data_and_runs_are_not_writers():
    cluster = Upgraded.running(writer("db"))
    cluster.deploy(writer("reader", replace(NAMED, read_only=True)))
    cluster.deploy(writer("cache", replace(NAMED, is_data=False)))
    cluster.deploy(job_of(writer("db"), "db-run-123456", {ONE_OFF: "db"}))
    assert_rejected(cluster, lambda: cluster.put(writer("reader")))


def test_volume_changes_hands_only_after_the_old_writer_is_replaced():
    cluster = Upgraded.running(writer("db"))
    cluster.bad_images.add("proxy:bad")
    assert_rejected(cluster, lambda: cluster.put(make_spec("db", "proxy:1"), writer("database")), "without the volume")
    cluster.deploy(make_spec("db", "proxy:bad"))
    assert_rejected(cluster, lambda: cluster.put(writer("database")))
    cluster.deploy(make_spec("db", "proxy:1"))
    cluster.deploy(writer("database"))
    assert_rejected(cluster, lambda: cluster.roll_back("default/db", 1), "orca rm database")


def test_renamed_project_is_rejected_on_the_same_files_only():
    cluster = Upgraded.running(writer("db", BIND))
    here, there = writer("db", BIND, project="new"), writer("db", BIND, node="b", project="staging")
    reserve(cluster, here)
    reserve(cluster, there, "n-b")
    assert_rejected(cluster, lambda: cluster.put(here, prune=("new",)), "of its own")
    assert_rejected(cluster, lambda: cluster.put(replace(here, name="database")), "of its own")
    cluster.deploy(there)
    cluster.deploy(writer("db", BIND), here)


def test_renamed_directory_is_recognized_by_its_fingerprint():
    old, new = writer("db", BIND), writer("db", replace(BIND, source="/srv/renamed"), project="renamed")
    cluster = Upgraded.running(old)
    for (volume,) in map(volumes_of, (old, new)):
        fields = {"volume": volume.id, "path": volume.path, "node": "n-a", "fingerprint": "directory:host:7"}
        assert not cluster.apply(ConfirmVolume(at_ms=cluster.at_ms, **fields)).error
    assert_rejected(cluster, lambda: cluster.put(new), "of its own")


def test_docker_volume_of_another_project_is_the_same_volume():
    cluster, new = Upgraded.running(writer("db")), writer("db", project="new")
    assert engine_name_of(cluster.state, "default/pgdata") == volume_name("default", "pgdata")
    reserve(cluster, new, engine_name="orca-default-pgdata")
    assert_rejected(cluster, lambda: cluster.put(new), "of its own")
    cluster.remove("default/db")
    cluster.deploy(new)
    assert linked_writers(cluster.state, "default/pgdata") == ["new/db"]
    assert_rejected(cluster, lambda: cluster.put(writer("db")), "volume name of its own")


@pytest.mark.parametrize(("image", "command"), [("tagger:1", None), ("player:1", ("tag",))])
def test_other_program_of_another_project_may_share_a_directory(image, command):
    cluster = Upgraded.running(writer("player", BIND, "player:1"))
    other = writer("tagger", BIND, image, project="tools")
    other = replace(other, source=replace(other.source, command=command))
    assert [one.is_forbidden for one in added_writers(cluster.state, [other])] == [False]
    cluster.deploy(other)


def test_apply_keeps_the_behavior_of_schema_2_until_the_upgrade():
    cluster = Upgraded.running(writer("db"), schema=2)
    assert [one.is_forbidden for one in added_writers(cluster.state, [writer("database")])] == [True]
    cluster.deploy(writer("database"))
