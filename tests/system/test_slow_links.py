"""The delay that the benchmarks put between test hosts."""

import os
import shutil

import pytest

from tests.support.hosts.network import namespaces
from tests.support.hosts.slow_links import delayed_packets, round_trip_s

pytestmark = pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("iptables"), reason="needs root and iptables")
DELAY_S = 0.05


def test_only_matching_packets_are_delayed_and_only_during_the_block():
    with namespaces(3) as (server, far, near), server.tcp_socket() as listener:
        listener.bind((server.address, 80))
        listener.listen(100)
        with delayed_packets(server, DELAY_S, "!", "-s", near.address):
            assert DELAY_S <= round_trip_s(far, server.address, 80) < 2 * DELAY_S
            assert round_trip_s(near, server.address, 80) < DELAY_S
        assert round_trip_s(far, server.address, 80) < DELAY_S
