"""A standby follows its volume's owner, and its promotion is a move without the source."""

import pytest

from consensus.state.commands import AcceptEmptyVolumes, ConfirmVolume, RemoveNode, ReportMissingVolume
from consensus.state.commands.volume_transfers import (
    CancelMove,
    ExtendFileStandby,
    FinishMove,
    MoveVolume,
    PromoteFileStandby,
    RemoveFileStandby,
    ReportRefresh,
    SetFileStandby,
)
from consensus.state.queries.volume_transfers import stale_at_ms
from consensus.state.queries.volumes.locations import must_have_files
from orca.model.spec.service import PlacementSpec
from tests.unit.consensus.volume_cluster import DATA, WAL, A, B, C, D, VolumeCluster, database

SET = {"volume": DATA, "standby": "s2", "source": A, "target": B, "interval_ms": 5_000, "pause_max_ms": 100}
PROMOTE = {"volume": DATA, "standby": "s1", "move": "p1"}


def with_standby(*specs):
    cluster = VolumeCluster.running(*specs)
    cluster.set_standby()
    return cluster


def roles(cluster):
    return [(one.source, one.target, one.data_at_ms) for one in cluster.state.standbys.values()]


def with_merged_groups(second_target):
    """Two volumes that each had a standby before one service mounted both."""
    cluster = VolumeCluster.running(database(), database("wal", name="other", placement=PlacementSpec(node="a")))
    cluster.set_standby()
    cluster.set_standby(name="s2", volume=WAL, target=second_target)
    cluster.deploy(database("data", "wal"), cluster.record("default/other").spec)
    return cluster


@pytest.mark.parametrize(
    ("fields", "refusal"),
    [
        ({"interval_ms": 999}, "invalid standby interval"),
        ({"interval_ms": 32 * 86_400_000}, "invalid standby interval"),
        ({"pause_max_ms": 0}, "invalid pause limit"),
        ({"pause_max_ms": 3_600_001}, "invalid pause limit"),
        ({"standby": "a/b"}, "invalid transfer ID"),
        ({"target": A}, "a already has volume"),
        ({"source": C}, "is not on c"),
    ],
)
def test_invalid_standby_is_rejected(fields, refusal):
    assert refusal in VolumeCluster.running().refusal(SetFileStandby, **{**SET, **fields})


def test_setting_a_standby_again_keeps_its_data_and_requests_a_refresh():
    cluster = with_standby()
    cluster.do(SetFileStandby, **SET)
    (standby,) = cluster.state.standbys.values()
    assert (standby.id, standby.interval_ms, standby.data_at_ms) == ("s1", 5_000, 77)
    assert (standby.requests, standby.served) == (2, 1)
    assert stale_at_ms(standby) == 77 + 2 * 5_000 + 60_000


def test_standby_moves_to_another_node_and_removal_deletes_its_data():
    cluster = with_standby()
    cluster.do(SetFileStandby, **{**SET, "target": C})
    assert roles(cluster) == [(A, C, None)]
    cluster.do(RemoveFileStandby, volume=DATA, standby="s2")
    assert (roles(cluster), cluster.leftovers()) == ([], [("delete-copy", B), ("delete-copy", C)])
    assert cluster.refusal(ReportRefresh, standby="s2", request=1).startswith("not_found")


def test_failed_refresh_keeps_the_last_pause_and_a_late_report_is_ignored():
    cluster = with_standby()
    cluster.refresh(pause_ms=40)
    cluster.do(SetFileStandby, **SET)
    cluster.refresh(failure="no space")
    cluster.do(ReportRefresh, standby="s1", request=1, data_at_ms=5)
    standby = cluster.state.standbys["s1"]
    assert (standby.failure, standby.pause_ms, standby.data_at_ms, standby.served) == ("no space", 40, 77, 2)


@pytest.mark.parametrize(("target", "expected"), [(C, [(C, B, 77)]), (B, [(B, A, None)])])
def test_standby_follows_a_move_and_swaps_roles_with_its_own_node(target, expected):
    cluster = with_standby()
    cluster.move("done", target=target)
    assert roles(cluster) == expected


def test_two_standbys_that_swap_roles_in_one_move_stay_apart():
    cluster = with_merged_groups(B)
    cluster.move("done")
    assert sorted(one.label for one in cluster.state.standbys.values()) == [DATA, WAL]


def test_refreshed_standby_replaces_another_one_that_it_now_covers():
    """With both, neither could be named for a promotion."""
    cluster = with_merged_groups(C)
    cluster.do(ExtendFileStandby, standby="s1")
    cluster.refresh(failure="no space")
    assert list(cluster.state.standbys) == ["s1", "s2"]
    cluster.refresh()
    assert (list(cluster.state.standbys), cluster.leftovers()) == (["s1"], [("delete-copy", C)])


@pytest.mark.parametrize("kind", [MoveVolume, SetFileStandby])
def test_node_cannot_take_a_volume_while_it_keeps_the_standby_of_another_of_that_name(kind):
    cluster = VolumeCluster.running(database(replicas=2))
    cluster.set_standby(source=B, target=C)
    fields = SET if kind is SetFileStandby else {"volume": DATA, "move": "m1", "source": A}
    assert "c keeps the standby of the volume on b" in cluster.refusal(kind, **{**fields, "target": C})


def test_promotion_needs_a_complete_copy_and_no_move():
    cluster = VolumeCluster.running()
    assert cluster.refusal(PromoteFileStandby, **PROMOTE).startswith("not_found")
    cluster.set_standby(is_refreshed=False)
    assert "no complete copy" in cluster.refusal(PromoteFileStandby, **PROMOTE)
    cluster.refresh()
    cluster.move("copying", target=C)
    assert "cancel that first" in cluster.refusal(PromoteFileStandby, **PROMOTE)


def test_promotion_forgets_the_source_and_has_it_set_its_data_aside():
    cluster = with_standby()
    cluster.lose("a")
    cluster.begin_promotion()
    assert "is being promoted" in cluster.refusal(RemoveFileStandby, volume=DATA, standby="s1")
    cluster.switch("p1", data_at_ms=99)
    assert cluster.copies() == []
    assert cluster.state.volume_moves["p1"].data_at_ms == 99
    cluster.settle()
    cluster.do(FinishMove, move="p1", is_proven=True)
    assert cluster.where() == cluster.owners() == [B]
    assert (roles(cluster), cluster.leftovers()) == ([(B, A, None)], [("delete-copy", B), ("set-aside", A)])


def test_cancelled_promotion_puts_the_copy_back():
    cluster = with_standby()
    cluster.begin_promotion()
    cluster.do(CancelMove, volume=DATA, move="p1")
    assert (cluster.owners(), roles(cluster)) == ([A], [(A, B, 77)])
    assert [one.key for one in cluster.state.leftovers.values()] == [f"s1/uninstall/{DATA}@{B}"]


@pytest.mark.parametrize("is_begun", [False, True])
def test_promotion_resumes_a_service_whose_node_was_removed(is_begun):
    cluster = with_standby()
    if is_begun:
        cluster.begin_promotion()
    cluster.remove_node(A)
    assert f"orca volume promote {DATA}" in cluster.plan.blocked["default/web"]
    if not is_begun:
        cluster.begin_promotion()
    cluster.switch("p1")
    cluster.settle()
    assert (cluster.where(), cluster.state.volumes[DATA].lost) == ([B], {})
    assert cluster.record().rollout.state.value == "completed"


def test_standby_on_a_removed_node_stays_unusable_after_a_late_report():
    cluster = with_standby()
    cluster.begin_promotion()
    cluster.do(RemoveNode, node=B, is_forced=True)
    assert cluster.move_phase("p1") == "failed"
    for kind, fields in ((ReportRefresh, {"request": 1, "data_at_ms": 88}), (ExtendFileStandby, {})):
        assert "b was removed" in cluster.refusal(kind, standby="s1", **fields)
    assert "no complete copy" in cluster.refusal(PromoteFileStandby, **{**PROMOTE, "move": "p2"})


def test_standby_gains_new_volumes_and_promotes_only_those_it_has():
    cluster = with_standby()
    cluster.deploy(database("data", "wal"))
    cluster.do(ExtendFileStandby, standby="s1")
    assert cluster.state.standbys["s1"].volume_ids == {DATA, WAL}
    cluster.begin_promotion()
    cluster.switch("p1", fingerprints={DATA: "f"})
    cluster.settle()
    assert (cluster.owners(DATA), cluster.owners(WAL), cluster.where()) == ([B], [A], [])


def test_standby_follows_a_restore_but_not_to_its_own_node():
    cluster = with_standby()
    cluster.remove_node(A)
    assert "b keeps its standby" in cluster.refusal(ConfirmVolume, volume=DATA, node=B, fingerprint="f", replaces=A)
    cluster.do(ConfirmVolume, volume=DATA, node=D, fingerprint="f", replaces=A)
    assert roles(cluster) == [(D, B, 77)]


def test_main_volume_must_have_files_until_a_refresh_or_the_user_says_otherwise():
    cluster = with_standby(database("data", "wal"))

    def guarded():
        return [one for one in (DATA, WAL) if must_have_files(cluster.state, one, A)]

    cluster.refresh(main_volume=DATA)
    cluster.refresh(failure="the volume was emptied")
    assert guarded() == [DATA]
    cluster.refresh()
    assert guarded() == []
    cluster.refresh(main_volume=DATA)
    cluster.do(ConfirmVolume, volume=DATA, node=A, fingerprint="recorded")
    cluster.do(ReportMissingVolume, volume=DATA, allocation=cluster.copies()[0].id)
    assert guarded() == [DATA]
    cluster.order(AcceptEmptyVolumes, service="default/web")
    assert guarded() == []
