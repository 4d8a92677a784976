"""When a peer counts as reachable, on a virtual clock."""

from node.network.tunnel.probe_schedule import Reachability, mtu_pause_s

PEER = "10.48.16.1"


def responding_at_100():
    tracker = Reachability()
    tracker.watch([PEER])
    assert tracker.take_due(100.0) == [PEER]
    assert not tracker.responding
    tracker.responded([PEER, "10.48.32.1"], 100.0)
    assert tracker.responding == {PEER}
    return tracker


def test_silent_peer_is_dropped_after_about_three_seconds_and_returns_with_one_response():
    tracker, now = responding_at_100(), 0.0
    while tracker.responding:
        now = tracker.deadline()
        tracker.take_due(now)
    assert 103 <= now <= 104
    tracker.responded([PEER], now)
    assert tracker.responding == {PEER}


def test_stalled_daemon_does_not_drop_its_peers():
    tracker = responding_at_100()
    assert tracker.take_due(160.0) == [PEER]
    assert tracker.responding == {PEER}


def test_removed_peer_is_dropped_immediately():
    tracker = responding_at_100()
    tracker.watch([])
    assert not tracker.responding
    assert tracker.take_due(200.0) == []


def test_only_a_new_loss_of_large_packets_is_rechecked_at_once():
    assert [mtu_pause_s([], ["a"], 2), mtu_pause_s(["a"], ["a"], 2), mtu_pause_s([], [], 500)] == [0, 5, 50]
