"""The number of clients that a proxy serves follows from its host."""

import random

import pytest

from node.core.clock.real_clock import SystemClock
from node.proxy import setup
from node.proxy.access.client_connection_limit import CLIENTS_MAX, ClientConnectionLimiter
from node.proxy.capacity import clients_max
from orca.config import ProxySection

GIB = 2**30
SYSTEMD_FILES = 524_288


@pytest.mark.parametrize(
    ("memory_gib", "files_max", "tracked_max", "processes", "expected"),
    [
        (1, SYSTEMD_FILES, 8192, 1, 4096),
        (8, SYSTEMD_FILES, 262_144, 1, 16_384),
        (8, SYSTEMD_FILES, 262_144, 2, 8192),
        (8, SYSTEMD_FILES, 262_144, 16, 4096),
        (64, SYSTEMD_FILES, 262_144, 1, 65_536),
        (64, SYSTEMD_FILES, 0, 1, 131_072),
        (64, 20_000, 0, 1, 9000),
        (64, 20_000, 0, 4, 9000),
        (64, 1024, 0, 1, 384),
    ],
)
def test_scarcest_resource_decides(memory_gib, files_max, tracked_max, processes, expected):
    found = clients_max(
        memory_bytes=memory_gib * GIB, files_max=files_max, tracked_max=tracked_max, processes=processes
    )
    assert found == expected


def test_limits_that_depend_on_the_number_of_clients_grow_with_it(monkeypatch, tmp_path):
    monkeypatch.setattr(setup, "clients_max_here", lambda _processes: 80_000)
    config = ProxySection(connections_per_client=0)
    limits = setup.make_single_proxy(config, tmp_path, SystemClock(), random.Random(1)).limits
    assert (limits.connections_max, limits.connections_per_client, limits.handshakes_max) == (80_000, 80_000, 10_000)


def test_many_clients_are_not_counted_again_for_each_new_one():
    class HourlyClock:
        hours = 0

        def now(self):
            self.hours += 1
            return self.hours * 3600.0

    class OpenSocket:
        looks = 0

        def fileno(self):
            OpenSocket.looks += 1
            return 3

    limiter = ClientConnectionLimiter(HourlyClock(), 8)
    sockets = [OpenSocket() for _ in range(CLIENTS_MAX + 50)]
    assert all(limiter.admits(connected, str(number)) for number, connected in enumerate(sockets))
    assert OpenSocket.looks <= len(sockets)
