"""How the relay holds the replies that it carries."""

import pytest
import trio
import trio.testing

from node.network.held_stream import HeldStream
from orca.errors import NotAvailableError
from orca.model.failover.settings import WriteHold

HOLD = WriteHold(project="shop", group="g", epoch=1, timeout_s=10)


@pytest.mark.parametrize("reply", [b"saved", b""])
async def test_reply_or_end_waits_for_a_standby_and_outlasts_a_cancelled_read(autojump_clock, reply):
    near, replica = trio.testing.memory_stream_pair()
    confirmed = trio.Event()
    stream = HeldStream(near, HOLD, lambda: HOLD, lambda _: confirmed.wait())
    await replica.send_all(reply)
    await replica.send_eof()

    with pytest.raises(trio.TooSlowError), trio.fail_after(1):
        await stream.receive_some()
    confirmed.set()
    assert [await stream.receive_some(2), await stream.receive_some()] == [reply[:2], reply[2:]]


@pytest.mark.parametrize("hold", [HOLD, None], ids=["unconfirmed", "from before the hold"])
async def test_stream_breaks_instead_of_passing_an_unconfirmed_reply(hold):
    async def fail(_hold):
        raise NotAvailableError("no standby")

    near, replica = trio.testing.memory_stream_pair()
    await replica.send_all(b"saved")
    with pytest.raises(trio.BrokenResourceError):
        await HeldStream(near, hold, lambda: HOLD, fail).receive_some()
