"""A held response waits for as long as data reaches a standby, and the owner reports long waits."""

import math
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace
from trio.testing import memory_stream_pair

from consensus.state.tables.allocations import AllocationTable
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.confirmation import Confirmations
from node.app_data.replication.patience import REMEMBERED_S, SLOW_S, Patience, RecentDelays
from node.app_data.replication.shipping import HOPELESS_AFTER_FAILURES, Shipping
from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import NotAvailableError
from orca.model.failover.reports import HoldDelay
from orca.model.failover.settings import WriteHold
from tests.unit.consensus.failover.groups import EPOCH, group

HOLD = WriteHold(project="shop", group="g1", epoch=EPOCH, timeout_s=30.0)


def test_only_new_progress_moves_the_deadline():
    delays = RecentDelays()
    patience = Patience(30.0, delays, 100.0)
    assert not patience.look(99.0, 101.0)
    assert patience.look(101.5, 102.0)
    assert not patience.look(101.5, 120.0)
    assert (patience.deadline, delays.worst(120.0)) == (131.5, HoldDelay.NONE)


def test_delays_are_reported_for_a_while():
    delays = RecentDelays()
    patience = Patience(30.0, delays, 0.0)
    patience.look(SLOW_S, SLOW_S)
    patience.on_unconfirmed(10.0)  # its client has left
    assert delays.worst(10.0) is HoldDelay.SLOW
    patience.on_unconfirmed(patience.deadline)
    assert delays.worst(patience.deadline) is HoldDelay.TIMED_OUT
    assert delays.worst(patience.deadline + REMEMBERED_S) is HoldDelay.NONE


def test_data_for_a_standby_that_cannot_confirm_or_keeps_failing_is_no_progress():
    shipping = Shipping(MemberRecord(node="a", group=group(synchronous=("b",)), has_live=True), 0.0)
    shipping.lanes["b"].progress_at = 1.0
    shipping.lanes["c"].progress_at = 2.0
    assert shipping.progress_at(3.0) == 1.0
    for _ in range(HOPELESS_AFTER_FAILURES):
        shipping.on_failure("b", "it cannot apply the stream", 3.0)
    assert shipping.progress_at(3.0) == -math.inf


def no_permit(_hold):
    return False


def confirmations(nursery, node, confirm_here):
    """Return the `Confirmations` of `node`, and a function that connects to those of the owner."""
    state = SimpleNamespace(failover={"shop": group()}, allocation_table=AllocationTable())

    @asynccontextmanager
    async def connect(_node, _purpose):
        ours, theirs = memory_stream_pair()
        nursery.start_soon(owner.serve, node, FrameStream(theirs))
        yield FrameStream(ours)

    owner = Confirmations(SimpleNamespace(node="a"), lambda: state, confirm_here, no_permit)
    return Confirmations(SimpleNamespace(node=node, connect=connect), lambda: state, confirm_here, no_permit), connect


async def progress_for_ten_minutes(_hold, on_progress, **_options):
    for _ in range(600):
        await trio.sleep(1)
        await on_progress()


@pytest.mark.parametrize("node", ["a", "b"], ids=["on the owner", "on another node"])
async def test_ingress_waits_while_the_owner_reports_progress(autojump_clock, nursery, node):
    await confirmations(nursery, node, progress_for_ten_minutes)[0].confirm(HOLD)
    assert trio.current_time() == 600


@pytest.mark.parametrize("node", ["a", "b"], ids=["on the owner", "on another node"])
async def test_ingress_gives_up_when_the_progress_ends(autojump_clock, nursery, node):
    async def stall(hold, on_progress, **_options):
        await progress_for_ten_minutes(hold, on_progress)
        await trio.sleep_forever()

    with pytest.raises(NotAvailableError, match="no standby has it"):
        await confirmations(nursery, node, stall)[0].confirm(HOLD)
    assert trio.current_time() == 630


async def test_owner_learns_that_another_node_asks_for_a_read(nursery):
    asked = []

    async def confirm_here(hold, _on_progress, **_options):
        asked.append(hold.is_read)

    ingress, _ = confirmations(nursery, "b", confirm_here)
    for is_read in (True, False):
        await ingress.confirm(replace(HOLD, is_read=is_read, service="shop/web"))
    assert asked == [True, False]


async def test_ingress_gives_up_as_soon_as_the_epoch_has_ended(autojump_clock, nursery):
    state = SimpleNamespace(failover={"shop": group()}, allocation_table=AllocationTable())
    ingress = Confirmations(SimpleNamespace(node="a"), lambda: state, progress_for_ten_minutes, no_permit)

    async def change_state():
        for epoch in (EPOCH, EPOCH + 1):
            await trio.sleep(5)
            state.failover["shop"] = group(epoch=epoch)
            ingress.on_state()

    nursery.start_soon(change_state)
    with pytest.raises(NotAvailableError, match="its owner has changed"):
        await ingress.confirm(HOLD)
    assert trio.current_time() == 10
