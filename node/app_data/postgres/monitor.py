"""Record the changes of primary and the conditions of replicated databases, as `events` finds them."""

from typing import Final

import trio

from consensus.driver import ReplicaDriver
from consensus.postgres.health import reports_of
from node.app_data.postgres.events import DatabaseEvents
from node.core.observed_state_watch import WatchedObservedTable
from node.store.event_log import EventLog
from node.store.event_recorder import EventRecorder

_CHECK_S: Final = 1.0


async def monitor_databases(
    replica: ReplicaDriver, observed: WatchedObservedTable, log: EventLog, record: EventRecorder
) -> None:
    """Run until cancelled."""
    events = DatabaseEvents(log.retained)
    while True:
        changes, state = observed.changes, replica.state
        reports = {
            service: reports_of(group, state.allocations_of(service), observed.statuses.get, observed.nodes)
            for service, group in state.postgres.items()
        }
        for draft in events.step(state, reports, trio.current_time(), is_leader=replica.is_leader):
            record.add(draft)
        await trio.sleep(_CHECK_S / 10 if reports else _CHECK_S)
        with trio.move_on_after(_CHECK_S):
            await observed.wait_change(changes)
