"""Record the changes of owner and the conditions of replicated databases and of projects that fail over."""

from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.postgres.health import reports_of
from consensus.scheduler.failover.status import failover_views, uses_failover
from node.app_data.failover.events import FailoverEvents
from node.app_data.postgres.events import DatabaseEvents
from node.core.clock.polling import sleep_until_poll
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.wakeup import Wakeup
from node.store.event_log import EventLog
from node.store.event_recorder import EventRecorder
from orca.model.failover.views import FailoverView

_CHECK_S: Final = 1.0
_REFRESH_S: Final = 10.0
"""While nothing changes, only the passing of time can alter a view."""


async def monitor_databases(
    replica: ReplicaDriver, observed: WatchedObservedTable, log: EventLog, record: EventRecorder, decided: Wakeup
) -> None:
    """Run until cancelled. `decided` signals changes of the state."""
    events = DatabaseEvents(log.retained)
    while True:
        heard = decided.count
        changes, state = observed.changes, replica.state
        reports = {
            service: reports_of(group, state.allocations_of(service), observed.statuses.get, observed.nodes)
            for service, group in state.postgres.items()
        }
        for draft in events.step(state, reports, trio.current_time(), is_leader=replica.is_leader):
            record.add(draft)

        if reports:
            await trio.sleep(_CHECK_S / 10)
            with trio.move_on_after(_CHECK_S):
                await observed.wait_change(changes)
        else:
            await sleep_until_poll(_CHECK_S)
            await decided.wait(heard)


async def monitor_projects(
    replica: ReplicaDriver, observed: WatchedObservedTable, log: EventLog, record: EventRecorder, decided: Wakeup
) -> None:
    """Run until cancelled. `decided` signals changes of the state."""
    events = FailoverEvents(log.retained)
    views: tuple[FailoverView, ...] = ()
    seen, refresh_at = None, 0.0
    while True:
        heard = decided.count
        state, now = replica.state, trio.current_time()
        if (state.revision, observed.changes) != seen or now >= refresh_at:
            seen, refresh_at = (state.revision, observed.changes), now + _REFRESH_S
            views = failover_views(replica.situation()) if uses_failover(state) else ()
        for draft in events.step(state, views, now, is_leader=replica.is_leader):
            record.add(draft)

        await sleep_until_poll(_CHECK_S)
        if not views and not uses_failover(replica.state):
            await decided.wait(heard)
