"""A node's time through jumps of its host's clock, alone and in a cluster."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from node.core.clock.node_clock import NodeClock, earliest_time, host_lead_ms, is_in_doubt, time_for_token
from node.core.state.observed_state import ObservedTable
from node.monitoring.clock_watch import ClockWatch
from orca.model.access.roles_and_ca_states import NodeRole
from tests.support.host_clock import DAY, HOUR, MINUTE, YEAR, Host

jumps = pytest.mark.parametrize("jump_ms", [10_000, -10_000, YEAR, -YEAR])


@jumps
def test_brief_jump_leaves_no_trace_even_across_a_restart(jump_ms):
    host = Host()
    host.run(2 * MINUTE, jump_ms)
    host.restart()
    assert (host.node_error_ms, host_lead_ms(host.clock)) == (0, jump_ms)
    host.run(0, 0)
    assert (host.node_error_ms, is_in_doubt(host.clock)) == (0, False)


@jumps
def test_lone_node_follows_a_true_correction(jump_ms):
    host = Host(error_ms=jump_ms)
    host.run(5 * MINUTE, 0)
    assert host.node_error_ms == 0
    host.run(DAY, 0)
    assert not is_in_doubt(host.clock)


@pytest.mark.parametrize("off_ms", [0, MINUTE])
def test_long_jump_ages_nothing_and_ends_with_its_correction(off_ms):
    host = Host()
    host.run(10 * HOUR, YEAR)
    host.restart(off_ms)
    host.run(10 * HOUR, YEAR)
    assert earliest_time(host.clock) == host.true_ms - off_ms
    host.run(0, 0)
    assert (host.node_error_ms, is_in_doubt(host.clock)) == (0, False)


def test_host_without_a_battery_resumes_where_it_stopped_until_ntp_answers():
    host = Host()
    host.error_ms = -50 * YEAR
    host.restart(off_ms=30 * DAY)
    assert host.node_error_ms == -30 * DAY
    host.run(0, 0)
    assert host.node_error_ms == 0


def test_only_a_token_that_truly_expired_stays_expired():
    host = Host()
    expiries = {"old": host.true_ms - MINUTE, "valid": host.true_ms + DAY}
    for error_ms in (YEAR, -DAY):
        host.run(10 * MINUTE, error_ms)
        host.clock.note_tokens(expiries)
    host.restart()
    assert host.node_error_ms == -DAY
    assert [token for token, at_ms in expiries.items() if time_for_token(host.clock, token) >= at_ms] == ["old"]


@pytest.mark.parametrize("stored", [b"", b"\xff", b"\x80", Host().clock.encode()[:-3]])
def test_damaged_record_is_ignored(stored):
    host = Host()
    assert NodeClock(host, stored).wall() == host.true_ms


def test_observed_times_go_back_with_the_clock():
    host = Host(error_ms=YEAR)
    observed = ObservedTable(host.wall)
    observed.host_responded("n")
    host.error_ms = 0
    assert observed.view().host_responses == {"n": host.true_ms}


class Cluster:
    """Hosts with real watches. It is also their store and their network."""

    def __init__(self, size):
        self.hosts = [Host() for _ in range(size)]
        self.nodes = {number: SimpleNamespace(role=NodeRole.MEMBER) for number in range(size)}
        self.api_tokens = self.join_tokens = {}
        self.requests = 0

    async def write(self, _change):
        pass

    @asynccontextmanager
    async def client(self, node, _caller):
        clock = self.hosts[node].clock
        self.requests += 1

        async def quorum():
            return SimpleNamespace(
                observation=SimpleNamespace(at_ms=clock.wall()), host_clock_lead_ms=host_lead_ms(clock)
            )

        yield SimpleNamespace(quorum=quorum)

    async def run(self, seconds, *errors_ms):
        """Return the error of each node's time, and the nodes that raise an alert."""
        watches = []
        async with trio.open_nursery() as nursery:
            for number, host in enumerate(self.hosts):
                host.error_ms = errors_ms[number]
                peers = SimpleNamespace(others=(self.nodes.keys() - {number}).copy, client=self.client)
                watches.append(ClockWatch(host.clock, self, peers, lambda: self))
                nursery.start_soon(watches[-1].run)
            for _ in range(seconds // 3):
                await trio.sleep(3)
                for host in self.hosts:
                    host.true_ms += 3000
            nursery.cancel_scope.cancel()
        alerted = [number for number, watch in enumerate(watches) if watch.offset_s() >= 2]
        return [host.node_error_ms for host in self.hosts], alerted


@jumps
@pytest.mark.parametrize("size", [2, 3])
async def test_one_wrong_clock_is_named_and_never_followed(autojump_clock, size, jump_ms):
    cluster = Cluster(size)
    assert await cluster.run(700, jump_ms, 0, 0) == ([0] * size, [0])
    assert await cluster.run(6, 0, 0, 0) == ([0] * size, [])


@pytest.mark.parametrize("error_ms", [0, YEAR, -YEAR])
async def test_host_that_was_off_for_a_month_gets_the_time_from_its_peers(autojump_clock, error_ms):
    cluster = Cluster(3)
    first, *others = cluster.hosts
    first.error_ms = error_ms
    first.restart(off_ms=30 * DAY)
    for host in others:
        host.true_ms += 30 * DAY
    assert await cluster.run(6, error_ms, 0, 0) == ([0, 0, 0], [0] if error_ms else [])
    assert not is_in_doubt(first.clock)


async def test_jump_of_all_clocks_is_followed_only_if_it_lasts(autojump_clock):
    cluster = Cluster(3)
    assert await cluster.run(240, DAY, DAY, DAY) == ([0, 0, 0], [0, 1, 2])
    assert await cluster.run(90, DAY, DAY, DAY) == ([DAY] * 3, [])


async def test_workers_do_not_set_the_time(autojump_clock):
    cluster = Cluster(3)
    for number in (1, 2):
        cluster.nodes[number].role = NodeRole.WORKER
        cluster.hosts[number] = Host(error_ms=-DAY)
    errors_ms, alerted = await cluster.run(90, 0, -DAY, -DAY)
    assert (errors_ms[0], alerted) == (0, [1, 2])


async def test_idle_node_asks_one_peer_a_minute(autojump_clock):
    cluster = Cluster(5)
    await cluster.run(150, 0, 0, 0, 0, 0)
    assert cluster.requests == 2 * 5
