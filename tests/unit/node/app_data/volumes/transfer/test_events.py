"""The alert for a standby that is not being refreshed."""

from types import SimpleNamespace

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from node.app_data.volumes.transfer.events import TransferEvents
from node.core.state.observed_state_watch import WatchedObservedTable
from orca.model.events import EventKind
from tests.support.node.standby import STANDBY


async def test_standby_is_reported_once_when_it_is_stale_and_cleared_by_a_refresh(autojump_clock):
    standby = replace(STANDBY, interval_ms=300_000, data_at_ms=1, failure="no space")
    state, recorded, began = ClusterState(standbys={standby.id: standby}), [], trio.current_time()
    context = SimpleNamespace(
        state=state,
        observed=WatchedObservedTable(),
        replica=SimpleNamespace(is_leader=True),
        clock=SimpleNamespace(wall=lambda: round((trio.current_time() - began) * 1000)),
        record=lambda kind, message, *_, subject: recorded.append((kind, subject, message)),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(TransferEvents(context, SimpleNamespace(retained=())).run)
        await trio.sleep(655)
        assert not recorded
        await trio.sleep(600)
        ((kind, subject, message),) = recorded
        assert (kind, subject) == (EventKind.STANDBY_STALE, "shop/data")
        assert "the standby on b is 11m" in message
        assert message.endswith("no space")
        state.standbys[standby.id] = replace(standby, data_at_ms=context.clock.wall())
        await trio.sleep(10)
        nursery.cancel_scope.cancel()
    assert [one[:2] for one in recorded[1:]] == [(EventKind.STANDBY_CURRENT, "shop/data")]
