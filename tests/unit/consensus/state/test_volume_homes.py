"""A volume's home changes only with its data, and its files stay while any service uses them."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.moves.volume_drain import next_drain_move
from consensus.state.commands import (
    AcceptEmptyVolumes,
    CommitPlan,
    ConfirmVolume,
    PinImage,
    RaiseSchema,
    ReportMissingVolume,
    Reservation,
    ReserveVolumes,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.volume_transfers import BeginSwitch, FinishMove, MoveVolume, RemoveVolume
from consensus.state.handlers.volumes import locations
from node.app_data.volumes.volume_views import volume_views
from orca.model.images.pins import ImagePin
from tests.unit.consensus.volume_cluster import DATA, A, B, C, VolumeCluster, database


def left_behind():
    """Return a cluster on schema 2 whose volume has moved to B, while an allocation on A is still wanted."""
    cluster = VolumeCluster.running()
    cluster.state.schema = 2
    cluster.move("switching")
    cluster.switch()
    assert (cluster.owners(), cluster.where()) == ([B], [A])
    return cluster


def pin(cluster):
    template = cluster.state.services["default/web"].current.template
    return PinImage(at_ms=cluster.at_ms, service="default/web", template=template, pin=ImagePin(digest="a"))


def test_neither_a_schema_upgrade_nor_a_pin_nor_a_plan_returns_a_volume_to_its_former_owner():
    cluster = left_behind()
    cluster.do(RaiseSchema, to=SCHEMA)
    assert not cluster.apply(pin(cluster)).error
    elsewhere = replace(cluster.copies()[0], id="new", node=C)
    assert "away from its data" in cluster.refusal(CommitPlan, base=cluster.state.revision, placements=(elsewhere,))
    assert cluster.owners() == [B]


def test_pin_in_a_log_of_schema_2_still_returns_the_volume_as_it_did_then():
    cluster = left_behind()
    cluster.apply(pin(cluster))
    assert cluster.owners() == [A]


@pytest.mark.parametrize("has_standby", [True, False])
def test_removed_service_keeps_its_fingerprint_only_to_protect_a_standby(has_standby):
    cluster = VolumeCluster.running()
    cluster.do(ConfirmVolume, volume=DATA, node=A, fingerprint="f")
    if has_standby:
        cluster.set_standby()
    cluster.remove("default/web")
    assert cluster.state.volumes[DATA].fingerprint(A) == ("f" if has_standby else "")


def test_source_keeps_its_data_if_the_target_starts_empty_after_losing_the_copy():
    cluster = VolumeCluster.running()
    cluster.move("starting")
    cluster.settle()
    cluster.do(ReportMissingVolume, volume=DATA, allocation=cluster.copies()[0].id)
    cluster.order(AcceptEmptyVolumes, service="default/web")
    cluster.do(FinishMove, move="m1", is_proven=True)
    assert ("set-aside", A) in cluster.leftovers()
    assert ("delete", A) not in cluster.leftovers()


def link(cluster):
    """Rename the project, and use the old Docker volume as an external one."""
    cluster.remove("default/web")
    cluster.settle()
    wanted = Reservation(volume="shop/data", path="", nodes=(A,), engine_name="orca-default-data")
    cluster.do(ReserveVolumes, reservations=(wanted,))
    cluster.deploy(database(project="shop"))


def test_volume_that_a_renamed_project_uses_is_not_an_orphan_and_is_neither_removed_nor_moved():
    cluster = VolumeCluster.running()
    link(cluster)
    assert not next(volume_views(cluster.situation(), {}, DATA)).is_orphan
    assert "in use by shop/web" in cluster.refusal(RemoveVolume, volume=DATA, removal="r")
    assert "in use by shop/web" in cluster.refusal(MoveVolume, volume=DATA, move="m", source=A, target=B)
    assert next_drain_move(cluster.situation(), A)[0] == "shop/data"


def test_move_does_not_switch_a_volume_that_was_linked_while_it_copied():
    cluster = VolumeCluster.running()
    cluster.move("copying")
    link(cluster)
    assert "in use by shop/web" in cluster.refusal(BeginSwitch, move="m1")


def test_lost_volume_is_not_replaced_by_an_empty_one_that_its_node_reports():
    cluster = VolumeCluster.running()
    cluster.do(ConfirmVolume, volume=DATA, node=A, fingerprint="original")
    cluster.do(ReportMissingVolume, volume=DATA, allocation=cluster.copies()[0].id)
    assert cluster.refusal(ConfirmVolume, volume=DATA, node=A, fingerprint="empty").startswith("conflict")
    cluster.settle()
    assert cluster.where() == []


def test_full_table_of_volumes_forgets_only_those_of_removed_services(monkeypatch):
    """A service whose volume is forgotten could start on another node, with an empty one."""
    monkeypatch.setattr(locations, "VOLUMES_MAX", 2)
    cluster = VolumeCluster.running(database(), database("old", name="old"))
    cluster.remove("default/old")
    cluster.deploy(database("new", name="new"))
    assert sorted(cluster.state.volumes) == [DATA, "default/new"]
