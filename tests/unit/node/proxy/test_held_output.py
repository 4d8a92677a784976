"""The queue of a held stream keeps order and bounds its memory, and many streams share confirmations."""

import random
from contextlib import closing

import pytest
import trio

from node.proxy.errors import UpstreamLostError
from node.proxy.holding import held_output
from node.proxy.holding.confirmations import ProxyConfirmations
from node.proxy.holding.held_output import HeldOutput, SharedBacklog
from node.proxy.transport.epoll_reactor import Reactor
from orca.model.failover.settings import WriteHold

HOLD = WriteHold(project="shop", group="g1", epoch=1, timeout_s=30.0)
BLOCK = bytes(64 * 1024)


class Client:
    def __init__(self, check=lambda piece: None, delay_s=0):
        self.pieces = []
        self._check = check
        self._delay_s = delay_s

    def set_reset_on_close(self, *, is_on):
        self.resets = is_on

    async def send(self, piece):
        self._check(piece)
        self.pieces.append(piece)
        await trio.sleep(self._delay_s)


async def confirm_slowly(_hold):
    await trio.sleep(0.1)


@pytest.mark.parametrize("seed", range(3))
async def test_many_streams_share_confirmations_and_none_overtakes_its_write(autojump_clock, seed):
    rng = random.Random(seed)
    shared = SharedBacklog()
    written = stored = confirmations = 0

    async def confirm(_hold):
        nonlocal stored, confirmations
        confirmations += 1
        snapshot = written
        await trio.sleep(rng.random())
        stored = max(stored, snapshot)

    def check(piece):
        assert int(piece) <= stored

    async def stream():
        client = Client(check)
        output = HeldOutput(client, HOLD, proxy.confirm, shared)
        sent = []

        async def produce():
            nonlocal written
            for _ in range(5):
                await trio.sleep(rng.random())
                written += 1
                sent.append(b"%d" % written)
                await output.send(sent[-1])

        await output.relay(produce)
        assert client.pieces == sent

    proxy = ProxyConfirmations(pytest.fail)
    proxy.confirm_writes = confirm
    with closing(Reactor(pytest.fail)) as reactor, closing(proxy):
        async with trio.open_nursery() as running:
            proxy.start(reactor, running)
            running.start_soon(reactor.run)
            async with trio.open_nursery() as streams:
                for _ in range(100):
                    streams.start_soon(stream)
            running.cancel_scope.cancel()
    assert confirmations < written / 2
    assert shared.queued_bytes == 0


@pytest.mark.parametrize(
    ("client_delay_s", "shared_bytes", "peak_bytes"), [(0, 2**30, 2**26), (0, 2**20, 2**20), (1, 2**30, 2**17)]
)
async def test_read_ahead_grows_only_for_a_fast_client_and_within_its_limits(
    autojump_clock, monkeypatch, client_delay_s, shared_bytes, peak_bytes
):
    monkeypatch.setattr(held_output, "SHARED_BYTES_MAX", shared_bytes)
    shared = SharedBacklog()
    queued = []
    client = Client(lambda _: queued.append(shared.queued_bytes), client_delay_s)
    output = HeldOutput(client, HOLD, confirm_slowly, shared)

    async def produce():
        for _ in range(3000 if peak_bytes > 2**20 else 200):
            await output.send(BLOCK)

    await output.relay(produce)
    assert peak_bytes <= max(queued) < peak_bytes + 2 * len(BLOCK)


async def test_output_before_a_failure_of_the_app_is_delivered(autojump_clock):
    client = Client()
    output = HeldOutput(client, HOLD, confirm_slowly, SharedBacklog())

    async def produce():
        await output.send(b"wrong password")
        raise UpstreamLostError("reset")

    with pytest.raises(UpstreamLostError):
        await output.relay(produce)
    assert (client.pieces, client.resets) == ([b"wrong password"], True)
