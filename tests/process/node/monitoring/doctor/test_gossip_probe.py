"""The doctor's gossip probe: success, closed port, no response and key mismatch."""

from collections.abc import Awaitable, Callable

import pytest
import trio

from gossip.codec import Keyring, PacketCodec
from gossip.swim_and_serf_messages import Address
from node.monitoring.doctor.gossip_probe import ping_tcp, ping_udp
from tests.support.gossip.live.member import live_member
from tests.support.ports import free_port

Ping = Callable[[str, Address, PacketCodec], Awaitable[tuple[float | None, str]]]
KEY, OTHER = bytes(range(32)), bytes(32)
PINGS = pytest.mark.parametrize("ping", [ping_udp, ping_tcp])


def codec(key: bytes) -> PacketCodec:
    return PacketCodec(Keyring([key], lambda: bytes(12)))


@pytest.fixture
def long_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.monitoring.doctor.gossip_probe.TRY_S", 60.0)


@PINGS
@pytest.mark.usefixtures("long_timeout")
async def test_live_member_responds_and_its_latency_is_reported(ping: Ping) -> None:
    async with live_member("n-1", keys=[KEY]) as member:
        began = trio.current_time()
        rtt_ms, problem = await ping("n-1", member.address, codec(KEY))
        elapsed_ms = (trio.current_time() - began) * 1000
    assert rtt_ms is not None
    assert 0 < rtt_ms <= elapsed_ms
    assert not problem


async def test_wrong_key_or_name_gets_no_udp_response() -> None:
    async with live_member("n-1", keys=[KEY]) as member:
        assert (await ping_udp("n-1", member.address, codec(OTHER)))[0] is None
        assert (await ping_udp("n-2", member.address, codec(KEY)))[0] is None


@pytest.mark.usefixtures("long_timeout")
async def test_key_mismatch_is_inferred_when_the_stream_ends_without_a_response() -> None:
    async with live_member("n-1", keys=[KEY]) as member:
        assert (await ping_udp("n-1", member.address, codec(KEY)))[0] is not None
        rtt_ms, problem = await ping_tcp("n-1", member.address, codec(OTHER))
    assert rtt_ms is None
    assert "different gossip key" in problem


@PINGS
@pytest.mark.usefixtures("long_timeout")
async def test_closed_port_is_reported_with_the_os_error(ping: Ping) -> None:
    rtt_ms, problem = await ping("n-1", Address("127.0.0.1", free_port()), codec(KEY))
    assert rtt_ms is None
    assert "refused" in problem
