"""A write is confirmed only by the epoch in which it was made, and only once a standby has it."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest
import trio
from msgspec.structs import replace

from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool_members.member import Member
from node.app_data.replication.confirmation import Confirmations
from node.app_data.replication.patience import RecentDelays
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError
from tests.support.consensus.scheduler.failover_world import FailoverWorld
from tests.unit.consensus.failover.groups import EPOCH, group

HOLD = group().hold


class Owner(Member):
    """Only the methods that confirm data run. Its sender confirms every ticket, or none."""

    def __init__(self, present_group, *, confirms):
        self.store = SimpleNamespace(record=MemberRecord(node="a", group=present_group, has_live=True))
        self._progress = Wakeup()
        self._delays = RecentDelays()
        shipping = SimpleNamespace(lets_pass=lambda _hold: False, is_confirmed=lambda _ticket: confirms)
        self.sender = SimpleNamespace(shipping=shipping, take_ticket=lambda **_: 1, progress_at=lambda _now: 0)

    async def confirm_hold(self):
        with trio.fail_after(10 * HOLD.timeout_s):
            await self.confirm_response(HOLD, trio.lowlevel.checkpoint, may_use_lease=False)


@pytest.mark.parametrize("later", [group(epoch=EPOCH + 1), group(id="g2")], ids=["epoch", "group"])
async def test_owner_does_not_confirm_a_write_of_an_earlier_epoch(autojump_clock, later):
    await Owner(group(), confirms=True).confirm_hold()
    with pytest.raises(ConflictError, match="has changed"):
        await Owner(later, confirms=True).confirm_hold()


async def test_owner_that_has_yet_to_learn_of_the_epoch_confirms_nothing(autojump_clock):
    with pytest.raises(NotAvailableError):
        await Owner(group(epoch=EPOCH - 1), confirms=True).confirm_hold()


async def test_owner_gives_up_on_a_write_that_no_standby_takes(autojump_clock):
    with pytest.raises(NotAvailableError, match="no standby has confirmed"):
        await Owner(group(), confirms=False).confirm_hold()


def confirmations_through_owner(response):
    """Return those of standby `b`, whose owner responds to every request with the hold `response`."""

    async def send(_frames):
        pass

    async def receive():
        return msgspec.msgpack.encode(response)

    @asynccontextmanager
    async def connect(_node, _purpose):
        yield SimpleNamespace(send=send, receive=receive)

    state = FailoverWorld.running().state
    state.failover["shop"] = group()
    return Confirmations(SimpleNamespace(node="b", connect=connect), lambda: state, None, lambda _hold: False)


async def test_confirmation_of_another_epoch_releases_nothing(autojump_clock):
    await confirmations_through_owner(HOLD).confirm(HOLD)
    with pytest.raises(NotAvailableError, match="not confirmed"):
        await confirmations_through_owner(replace(HOLD, epoch=EPOCH + 1)).confirm(HOLD)
