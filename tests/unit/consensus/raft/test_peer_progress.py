import pytest

from consensus.raft import PeerState, RaftConfig
from consensus.raft.peer_progress import CatchUp, Progress
from consensus.raft.snapshot_transfer import SnapshotTransfer
from orca.model.ids import LogIndex
from orca.model.units import Instant
from tests.support.contracts.log_store import snapshot_at

NOW = Instant(10.0)
CONFIG = RaftConfig(inflight_appends_max=3, inflight_bytes_max=100)
LAST = LogIndex(50)


def replicating(match: int = 10) -> Progress:
    progress = Progress(LogIndex(match + 1), LAST, NOW)
    progress.accepted(LogIndex(match))
    assert progress.state is PeerState.REPLICATE
    progress.check_invariants(LAST, CONFIG)
    return progress


def test_new_peer_is_probed_one_append_at_a_time() -> None:
    progress = Progress(LogIndex(50), LAST, NOW)
    assert progress.can_send(CONFIG)
    progress.sent(LAST, 10, 1)
    assert not progress.can_send(CONFIG)
    assert progress.next_index == 50, "what was asked is asked again when it is lost"
    progress.check_invariants(LAST, CONFIG)


def test_matching_peer_gets_appends_until_its_window_is_full() -> None:
    progress = replicating()
    for number in range(3):
        assert progress.can_send(CONFIG)
        progress.sent(LogIndex(11 + number), 10, 1)
    assert not progress.can_send(CONFIG)
    progress.accepted(LogIndex(12))
    assert progress.inflight_appends == 1
    assert progress.can_send(CONFIG)
    progress.sent(LogIndex(14), 95, 1)
    assert not progress.can_send(CONFIG), "too many bytes are on their way"
    progress.check_invariants(LAST, CONFIG)


def test_appends_older_than_an_acknowledged_heartbeat_are_resent() -> None:
    progress = replicating()
    progress.sent(LogIndex(11), 10, 4)
    progress.on_heartbeat_reply(4)
    assert (progress.state, progress.next_index) == (PeerState.REPLICATE, 12), "it left after heartbeat 4"
    progress.on_heartbeat_reply(5)
    assert (progress.state, progress.next_index, progress.inflight_appends) == (PeerState.PROBE, 11, 0)


@pytest.mark.parametrize(("refused", "is_stale"), [(9, True), (10, True), (11, False), (40, False)])
def test_rejection_of_a_matched_index_is_stale(refused: int, is_stale: bool) -> None:
    assert replicating().is_stale_rejection(LogIndex(refused)) is is_stale


def test_only_rejection_of_the_current_probe_counts() -> None:
    progress = replicating()
    progress.probe(LogIndex(30))
    assert progress.is_stale_rejection(LogIndex(40))
    assert not progress.is_stale_rejection(LogIndex(29))


def test_probe_never_goes_behind_what_is_stored() -> None:
    progress = replicating()
    progress.probe(LogIndex(3))
    assert progress.next_index == 11


def test_replication_resumes_after_a_snapshot() -> None:
    progress = replicating()
    progress.install(SnapshotTransfer(snapshot_at(40, 2)))
    progress.accepted(LogIndex(20))
    assert progress.state is PeerState.SNAPSHOT
    progress.accepted(LogIndex(40))
    assert (progress.state, progress.next_index, progress.transfer) == (PeerState.REPLICATE, 41, None)
    progress.check_invariants(LAST, CONFIG)


def test_peer_knows_a_commit_after_acknowledging_a_later_heartbeat() -> None:
    progress = replicating()
    progress.record_commit_sent(LogIndex(10), 3)
    progress.on_heartbeat_reply(3)
    assert not progress.knows_commit(LogIndex(10))
    progress.on_heartbeat_reply(4)
    assert progress.knows_commit(LogIndex(10))
    assert not progress.knows_commit(LogIndex(11))


def test_rounds_end_where_the_log_ended_when_they_began() -> None:
    """Thesis §4.2.1."""
    rounds = CatchUp(LogIndex(100), Instant(0.0))
    rounds.observe(LogIndex(60), LogIndex(120), Instant(1.0))
    assert (rounds.rounds, rounds.last_round_s) == (0, None)
    rounds.observe(LogIndex(100), LogIndex(130), Instant(2.0))
    assert (rounds.rounds, rounds.last_round_s) == (1, 2.0)
    assert not rounds.is_done(0.75, Instant(2.0))
    rounds.observe(LogIndex(130), LogIndex(131), Instant(2.5))
    assert rounds.is_done(0.75, Instant(2.5))
    assert not rounds.is_done(0.75, Instant(3.5)), "the round under way takes too long"
    rounds.observe(LogIndex(131), LogIndex(131), Instant(3.0))
    assert rounds.is_done(0.75, Instant(900.0)), "nothing is missing, so no round is under way"


def test_slow_learner_may_vote_once_it_has_caught_up() -> None:
    """Nothing may ever be written again, and the group waits for that vote."""
    rounds = CatchUp(LogIndex(100), Instant(0.0))
    rounds.observe(LogIndex(100), LogIndex(100), Instant(5.0))
    assert not rounds.is_done(0.75, Instant(5.0))
    rounds.observe(LogIndex(100), LogIndex(100), Instant(5.3))
    assert rounds.is_done(0.75, Instant(5.3))
