"""A move changes the owner in one command, and leaves each node with orders for what it no longer needs."""

import pytest

from consensus.state.commands import CommitPlan, DrainNode, RemoveNode, Reservation, ReserveVolumes
from consensus.state.commands.volume_transfers import (
    BeginSwitch,
    CancelMove,
    FailMove,
    FinishMove,
    MoveVolume,
    ReportMoveProgress,
    SwitchOwner,
)
from consensus.state.commands.volumes import RecordVolumeBackup
from consensus.state.handlers import volume_moves
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.replicas.allocation import Allocation
from tests.unit.consensus.volume_cluster import DATA, PHASES, WAL, A, B, C, VolumeCluster, database
from tests.unit.node.app_data.volumes.cluster import KINDS, stateful

REPORTS = {
    ReportMoveProgress: ({"copied_bytes": 1, "total_bytes": 2}, {"copying": "copying"}),
    BeginSwitch: ({}, {"copying": "switching"}),
    SwitchOwner: ({"fingerprints": {DATA: "f"}}, {"switching": "starting"}),
    FinishMove: ({"is_proven": True}, {"starting": "done"}),
    FailMove: ({"failure": "no space"}, {"copying": "failed", "switching": "failed"}),
    CancelMove: ({"volume": DATA}, {"copying": "failed", "switching": "failed"}),
}


@pytest.mark.parametrize("phase", [*PHASES, "failed"])
@pytest.mark.parametrize("kind", REPORTS)
def test_each_command_applies_only_in_its_phases(kind, phase):
    cluster = VolumeCluster.running()
    cluster.move("switching" if phase == "failed" else phase)
    if phase == "failed":
        cluster.do(FailMove, move="m1", failure="no space")
    fields, transitions = REPORTS[kind]
    if phase in transitions:
        cluster.do(kind, move="m1", **fields)
    else:
        assert f"conflict: the move is in phase {phase}" in cluster.refusal(kind, move="m1", **fields)
    after = transitions.get(phase, phase)
    assert cluster.move_phase() == after
    assert cluster.owners() == [B if after in {"starting", "done"} else A]
    assert cluster.refusal(kind, move="other", **fields).startswith("not_found")


@pytest.mark.parametrize(
    ("fields", "refusal"),
    [
        ({"move": "../x"}, "invalid_request: invalid transfer ID"),
        ({"move": ""}, "invalid_request: invalid transfer ID"),
        ({"move": "s1"}, "conflict: transfer ID s1 is in use"),
        ({"target": "n-x"}, "not_found: node n-x is not in the cluster"),
        ({"target": A}, "conflict: a already has volume"),
        ({"source": C}, "not_found: volume default/data is not on c"),
        ({"volume": WAL}, "not_found: volume default/wal is not on a"),
    ],
)
def test_invalid_move_is_rejected(fields, refusal):
    cluster = VolumeCluster.running()
    cluster.set_standby()
    assert refusal in cluster.refusal(MoveVolume, **{"volume": DATA, "move": "m1", "source": A, "target": B, **fields})


def test_group_has_one_move_at_a_time():
    cluster = VolumeCluster.running(database("data", "wal"))
    cluster.move("copying")
    assert "is being moved to b" in cluster.refusal(MoveVolume, volume=WAL, move="m2", source=A, target=C)


def test_number_of_moves_in_progress_is_limited(monkeypatch):
    monkeypatch.setattr(volume_moves, "ACTIVE_MAX", 1)
    cluster = VolumeCluster.running(database(), database("wal", name="other"))
    cluster.move("copying")
    (source,) = cluster.owners(WAL)
    assert "volume moves in progress" in cluster.refusal(MoveVolume, volume=WAL, move="m2", source=source, target=C)


def test_switch_rehomes_the_whole_group_and_needs_every_volume():
    cluster = VolumeCluster.running(database("data", "wal"))
    cluster.move("switching")
    assert "does not have every volume" in cluster.refusal(SwitchOwner, move="m1", fingerprints={DATA: "f"})
    cluster.switch()
    for volume in (DATA, WAL):
        assert cluster.owners(volume) == [B]
        assert [(one.node, one.fingerprint) for one in cluster.state.volumes[volume].locations] == [(B, "moved")]
    assert cluster.leftovers() == [("delete-copy", B)] * 2


def test_volume_added_during_the_copy_prevents_the_switch():
    cluster = VolumeCluster.running()
    cluster.move("copying")
    cluster.deploy(database("data", "wal"))
    assert "default/wal was added during the move" in cluster.refusal(BeginSwitch, move="m1")


def test_volume_linked_to_other_data_during_the_move_prevents_the_switch():
    cluster = VolumeCluster.running()
    cluster.move("switching")
    cluster.do(ReserveVolumes, reservations=(Reservation(volume=DATA, path="", nodes=(A,), engine_name="old"),))
    assert "no longer the one that was copied" in cluster.refusal(SwitchOwner, move="m1", fingerprints={DATA: "f"})


@pytest.mark.parametrize("is_proven", [True, False])
@pytest.mark.parametrize("kind", KINDS)
def test_source_deletes_only_its_own_volumes_and_only_after_a_healthy_start(kind, is_proven):
    cluster = VolumeCluster.running(stateful(kind))
    (volume,) = cluster.state.volumes
    cluster.move("starting", volume=volume)
    cluster.clean_up()
    assert cluster.leftovers() == []
    cluster.do(FinishMove, move="m1", is_proven=is_proven)
    assert cluster.leftovers() == [("delete" if is_proven and kind != "bind" else "set-aside", A)]


@pytest.mark.parametrize(
    ("phase", "leftovers"), [("copying", [("delete-copy", B)]), ("switching", [("uninstall", B), ("delete-copy", B)])]
)
def test_cancelled_move_has_the_target_undo_its_work(phase, leftovers):
    cluster = VolumeCluster.running()
    cluster.move(phase)
    cluster.do(CancelMove, volume=DATA, move="m1")
    assert cluster.leftovers() == leftovers
    assert cluster.state.volume_moves["m1"].failure == "cancelled by ann"


def test_moving_on_before_a_healthy_start_sets_the_first_source_aside():
    cluster = VolumeCluster.running()
    cluster.move("starting")
    cluster.clean_up()
    cluster.move("switching", name="m2", source=B, target=A)
    assert list(cluster.state.volume_moves) == ["m2"]
    assert cluster.leftovers() == [("set-aside", A)]
    assert "has yet to clean up" in cluster.refusal(SwitchOwner, move="m2", fingerprints={DATA: "f"})
    cluster.clean_up()
    cluster.switch("m2")
    cluster.settle()
    assert cluster.where() == [A]


@pytest.mark.parametrize(("phase", "node"), [("copying", B), ("switching", A), ("starting", A), ("done", A)])
def test_plan_cannot_place_a_replica_on_data_that_is_about_to_be_replaced_or_deleted(phase, node):
    cluster = VolumeCluster.running()
    cluster.move(phase)
    current = cluster.record().current
    placement = Allocation(
        id="x", service="default/web", revision=current.revision, template=current.template, slot=0, node=node
    )
    assert "conflict: the plan places x" in cluster.refusal(
        CommitPlan, base=cluster.state.revision, placements=(placement,)
    )


@pytest.mark.parametrize(
    ("phase", "removed", "after", "is_lost", "leftovers"),
    [
        ("copying", A, "failed", True, [("delete-copy", B)]),
        ("copying", B, "failed", False, []),
        ("switching", A, "failed", True, [("uninstall", B), ("delete-copy", B)]),
        ("switching", B, "failed", False, []),
        ("switching", C, "switching", False, []),
        ("starting", A, "starting", False, [("delete-copy", B)]),
        ("starting", B, "done", True, [("set-aside", A)]),
        ("done", A, "done", False, [("delete-copy", B)]),
    ],
)
def test_node_removal_in_each_phase(phase, removed, after, is_lost, leftovers):
    cluster = VolumeCluster.running()
    cluster.move(phase)
    cluster.do(RemoveNode, node=removed, is_forced=True)
    assert (cluster.move_phase(), cluster.leftovers()) == (after, leftovers)
    assert bool(cluster.state.volumes[DATA].lost) is is_lost


def test_source_sets_its_data_aside_if_the_target_is_removed_before_it_was_deleted():
    cluster = VolumeCluster.running()
    cluster.move("done")
    cluster.do(RemoveNode, node=B, is_forced=True)
    assert cluster.leftovers() == [("set-aside", A)]


@pytest.mark.parametrize("phase", PHASES)
def test_snapshot_keeps_moves_standbys_and_leftovers(phase):
    cluster = VolumeCluster.running(database("data", "wal"))
    cluster.set_standby(name="s0", target=B)
    cluster.set_standby(target=C)
    cluster.do(RecordVolumeBackup, volume=DATA)
    cluster.do(DrainNode, node=A, with_volumes=True)
    cluster.move(phase)
    restored = decode_snapshot(encode_snapshot(cluster.state.freeze()))
    for table in ("volume_moves", "standbys", "leftovers", "volumes"):
        assert list(getattr(restored, table).items()) == list(getattr(cluster.state, table).items()) != []
    assert restored.volumes[DATA].backup_at_ms is not None
    assert restored.nodes[A].drain.with_volumes
