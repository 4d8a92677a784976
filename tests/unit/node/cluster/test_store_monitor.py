"""The `store-full` alert fires for exactly as long as the store rejects writes."""

import trio

from node.alerts.event_retention import RetainedEvents
from node.alerts.rule_engine import evaluate
from node.cluster.fact_publisher import LocalNode
from node.cluster.store_monitor import CHECK_S, monitor_store
from node.core.state.observed_state_watch import WatchedObservedTable
from node.store.event_recorder import EventRecorder
from orca.model.alerts.views import AlertState
from orca.model.events import EventKind, NodeEvent, Severity
from tests.support.consensus.scheduler.fake_world import make_node


class Host:
    """The clock, event log and disk of a node whose store has just failed."""

    def __init__(self):
        self.events = []
        self.is_full = True
        self.restart()
        self.node.store_failed("the disk is full")

    def restart(self):
        recorder = EventRecorder(self, self)
        self.node = LocalNode(make_node("a"), WatchedObservedTable(), recorder, lambda _: None, lambda: None)

    def wall(self):
        return round(trio.current_time() * 1000)

    def append(self, kind, message, **fields):
        self.events.append(NodeEvent(sequence=len(self.events), node="n-a", kind=kind, message=message, **fields))

    async def has_recovered(self):
        return not self.is_full

    async def run_for(self, seconds):
        retained = RetainedEvents()
        retained.take(self.events)
        with trio.move_on_after(seconds):
            await monitor_store(self.node, retained.events, self.has_recovered)

    def is_firing(self):
        (alert,) = evaluate(self.events, self.wall(), {}, frozenset())
        return alert.state is AlertState.FIRING


async def test_alert_resolves_with_the_first_successful_write(autojump_clock):
    host = Host()
    host.append(EventKind.FIGURE_SETTLED, "memory is fine", at_ms=host.wall(), figure="node_memory_share")
    assert host.is_firing()
    host.node.store_succeeded()
    host.append(EventKind.STORE_FULL, "3 events were lost", at_ms=host.wall(), severity=Severity.WARNING)
    assert not host.is_firing()


async def test_alert_lasts_until_the_disk_has_space_even_without_writes(autojump_clock):
    host = Host()
    await host.run_for(3600)
    assert host.is_firing()
    host.is_full = False
    await host.run_for(CHECK_S + 1)
    assert not host.is_firing()
    assert host.node.facts.accepts_work


async def test_alert_resolves_when_the_node_restarts_with_a_working_store(autojump_clock):
    host = Host()
    host.restart()
    await host.run_for(1)
    assert not host.is_firing()
