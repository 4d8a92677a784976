"""Scheduled backups in the cluster state: one node at a time, when one is due."""

from consensus.state.commands import AdmitNode, ClaimBackup, PlanBackups, RemoveNode, SettleBackup
from consensus.state.handlers.backups.schedule import CLAIM_MS, MADE_KEPT
from consensus.state.records.backups import BackupsRecord
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.backups.job_catalog import file_jobs
from node.app_data.backups.schedule import is_due
from orca.model.ids import NodeId, RequestId
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster

N1, N2 = NodeId("n-1"), NodeId("n-2")
HOUR_MS = 3_600_000


class Saving(Cluster):
    """A cluster of two nodes that are told to save it each day."""

    def __init__(self) -> None:
        super().__init__()
        for node in (N1, N2):
            self.apply(AdmitNode(node=node, name=node, at_ms=WallMs(1)))
            assert self.plan(24, node) == ""

    @property
    def backups(self) -> BackupsRecord:
        return self.state.known_backups

    def plan(self, hours: int, node: NodeId = N1) -> str:
        return self.apply(PlanBackups(node=node, every_ms=hours * HOUR_MS, at_ms=WallMs(self.at_ms))).error

    def claim(self, node: NodeId = N1, *, began_ms: int | None = None) -> str:
        began = WallMs(self.at_ms if began_ms is None else began_ms)
        return self.apply(ClaimBackup(node=node, began_ms=began, at_ms=WallMs(self.at_ms))).error

    def settle(self, node: NodeId = N1, *, place: str = "/backups/a", failure: str = "") -> str:
        at_ms = WallMs(self.at_ms)
        return self.apply(SettleBackup(node=node, place=place, size_bytes=5, failure=failure, at_ms=at_ms)).error


def test_one_node_makes_a_due_backup_and_none_is_made_early() -> None:
    cluster = Saving()
    assert cluster.claim() == ""
    assert cluster.claim(N2) == "conflict"
    assert cluster.settle(N2) == "conflict"
    claimed_ms = cluster.at_ms
    cluster.at_ms += 1_000
    assert cluster.settle() == ""
    assert [(one.at_ms, one.place) for one in cluster.backups.made] == [(claimed_ms, "/backups/a")]
    assert cluster.claim(N2) == "conflict", "none is due yet"
    cluster.at_ms = claimed_ms + 24 * HOUR_MS
    assert cluster.claim(N2) == ""
    assert decode_snapshot(encode_snapshot(cluster.state)).known_backups == cluster.backups


def test_failure_is_kept_until_one_succeeds_and_another_node_may_try_immediately() -> None:
    cluster = Saving()
    assert cluster.claim() == ""
    assert cluster.settle(failure="no room") == ""
    assert (cluster.backups.failure, cluster.backups.made) == ("no room", ())
    assert cluster.claim(N2) == ""
    assert cluster.settle(N2) == ""
    assert cluster.backups.failure == ""


def test_active_backup_claim_is_kept_and_a_stale_one_is_taken_over() -> None:
    cluster = Saving()
    began_ms = cluster.at_ms
    assert cluster.claim() == ""
    for _ in range(3):
        cluster.at_ms += CLAIM_MS - 1
        assert cluster.claim(N2) == "conflict"
        assert cluster.claim(began_ms=began_ms) == ""
    cluster.at_ms += CLAIM_MS
    assert cluster.claim(N2) == ""
    assert cluster.claim(began_ms=began_ms) == "conflict"
    assert cluster.settle(N1) == "conflict"
    assert cluster.settle(N2) == ""


def test_shortest_interval_wins_and_a_change_counts_from_the_last_backup() -> None:
    cluster = Saving()
    assert cluster.claim() == cluster.settle() == ""
    made_ms = cluster.at_ms
    assert cluster.plan(1, N2) == ""
    assert cluster.backups.due_at_ms == made_ms + HOUR_MS
    assert cluster.plan(48, N2) == ""
    assert cluster.backups.due_at_ms == made_ms + 24 * HOUR_MS
    assert cluster.plan(0) == ""
    assert cluster.backups.due_at_ms == made_ms + 48 * HOUR_MS
    assert cluster.claim() == "conflict", "it is not to make any"


def test_backup_is_not_due_while_disabled_nor_overdue_when_reenabled() -> None:
    cluster = Saving()
    assert cluster.claim() == cluster.settle() == ""
    assert cluster.plan(0) == cluster.plan(0, N2) == ""
    assert cluster.backups.every_ms is None
    cluster.at_ms += 1000 * HOUR_MS
    assert cluster.plan(24) == ""
    assert cluster.backups.due_at_ms == cluster.at_ms
    assert len(cluster.backups.made) == 1


def test_removing_a_node_drops_its_backup_claim_and_schedule() -> None:
    cluster = Saving()
    assert cluster.plan(1) == cluster.claim() == ""
    remove = RemoveNode(
        request_id=RequestId("r"), at_ms=WallMs(cluster.at_ms), actor="ann", node=N1, is_forced=True, reason=""
    )
    assert cluster.apply(remove).error == ""
    assert cluster.backups.every_ms == 24 * HOUR_MS
    assert cluster.claim(N2) == ""
    assert cluster.plan(1) == "forbidden"


def test_only_recent_backups_are_recorded() -> None:
    cluster = Saving()
    for number in range(MADE_KEPT + 2):
        assert cluster.claim() == ""
        assert cluster.settle(place=f"/backups/{number}") == ""
        cluster.at_ms += 24 * HOUR_MS
    assert len(cluster.backups.made) == MADE_KEPT
    assert cluster.backups.made[0].place == "/backups/2"


def test_backup_from_a_clock_that_was_ahead_does_not_postpone_the_next() -> None:
    cluster = Saving()
    for jump_ms in (1000 * HOUR_MS, -999 * HOUR_MS):
        cluster.at_ms += jump_ms
        assert is_due(file_jobs(cluster.state)[0], cluster.at_ms)
        assert (cluster.claim(), cluster.settle(), cluster.claim()) == ("", "", "conflict")
        assert not is_due(file_jobs(cluster.state)[0], cluster.at_ms)
