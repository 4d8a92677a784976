"""What a standby concludes about its primary."""

import pytest

from node.app_data.postgres.primary_watch import PrimaryWatch
from node.app_data.postgres.protocol import Action, Contact, Observation, PrimaryProbe, Server, Settings
from orca.model.postgres import PrimaryState, WalPosition


def watch(seconds, *, bytes_per_s, response, is_streaming=True):
    """Return the final state and the number of probes, each of which ends with `response` unless that is None."""
    watcher, probe, probes = PrimaryWatch(0), None, 0
    for now in range(seconds):
        server = Server(in_recovery=True, is_streaming=is_streaming)
        position = WalPosition(1, bytes_per_s * now)
        seen = Observation(
            running=Action.START, contact=Contact.RESPONDS, server=server, position=position, primary_probe=probe
        )
        if watcher.update(seen, now, is_away=False):
            probe, probes = response and PrimaryProbe(now, response), probes + 1
    return watcher.state, probes


def test_standby_that_gets_wal_does_not_probe():
    assert watch(60, bytes_per_s=100, response=None) == (PrimaryState.WORKS, 0)


@pytest.mark.parametrize(
    ("seconds", "response", "is_streaming", "expected"),
    [
        (60, Contact.RESPONDS, True, PrimaryState.WORKS),
        (60, Contact.REJECTS, True, PrimaryState.WORKS),
        (60, Contact.REJECTS, False, PrimaryState.UNREACHABLE),
        (6, Contact.DOWN, True, PrimaryState.UNREACHABLE),
        (20, None, True, PrimaryState.WORKS),
        (23, None, True, PrimaryState.STUCK),
    ],
)
def test_standby_without_wal_goes_by_its_own_commits(seconds, response, is_streaming, expected):
    assert watch(seconds, bytes_per_s=0, response=response, is_streaming=is_streaming)[0] is expected


@pytest.mark.parametrize(("lsn_afterwards", "is_stalled"), [(100, True), (200, False)])
def test_standby_reconnects_if_its_own_commit_does_not_arrive(lsn_afterwards, is_stalled):
    watcher, server = PrimaryWatch(0), Server(in_recovery=True, is_streaming=True)
    for now, lsn, probe in ((0, 100, None), (3, 100, None), (4, lsn_afterwards, PrimaryProbe(3, Contact.RESPONDS))):
        seen = Observation(contact=Contact.RESPONDS, server=server, position=WalPosition(1, lsn), primary_probe=probe)
        watcher.update(seen, now, is_away=False)
    assert watcher.is_stream_stalled is is_stalled


@pytest.mark.parametrize(
    ("times", "bytes_per_s", "response", "upstream", "is_starved"),
    [
        pytest.param(range(20), 0, Contact.RESPONDS, "primary", True, id="commits that never arrive"),
        pytest.param(range(12), 0, Contact.RESPONDS, "primary", False, id="a short stall"),
        pytest.param(range(60), 1, Contact.RESPONDS, "primary", False, id="a slow link"),
        pytest.param((0, 1, 60, 61), 0, Contact.RESPONDS, "primary", False, id="a paused standby"),
        pytest.param(range(60), 0, Contact.REJECTS, "primary", False, id="an idle primary that rejects Orca"),
        pytest.param(range(60), 0, Contact.RESPONDS, "", False, id="an election"),
    ],
)
def test_standby_is_starved_only_if_wal_is_due(times, bytes_per_s, response, upstream, is_starved):
    watcher = PrimaryWatch(0)
    for now in times:
        seen = Observation(
            contact=Contact.RESPONDS,
            settings=Settings(upstream=upstream),
            server=Server(in_recovery=True, is_streaming=True),
            position=WalPosition(1, bytes_per_s * now),
            primary_probe=PrimaryProbe(now, response),
        )
        watcher.update(seen, now, is_away=False)
    assert watcher.is_starved is is_starved
