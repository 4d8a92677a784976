"""The events about a project that fails over."""

import pytest

from consensus.state.commands import StopService
from consensus.state.commands.failover import SwitchProject
from node.app_data.failover.events import FailoverEvents
from orca.model.events import EventKind, NodeEvent, Severity
from orca.model.failover.reports import CopyFault, HoldDelay
from tests.support.consensus.scheduler.failover_world import FailoverWorld


def record(world, events, seconds, *, is_leader=True):
    drafts = []
    for _ in range(seconds):
        drafts += events.step(world.state, [world.view()], world.at_ms / 1000, is_leader=is_leader)
        world.run(1)
    assert all(draft.service == "shop/web" for draft in drafts)
    assert len({draft.kind for draft in drafts}) == len(drafts)
    return {draft.kind: draft for draft in drafts}


def test_switchover_and_takeover_say_what_was_lost_and_raise_no_error():
    world, events = FailoverWorld.running(), FailoverEvents()
    assert not record(world, events, 40)
    world.order(SwitchProject, project="shop", node="n-b")
    (draft,) = record(world, events, 40).values()
    assert draft.message == "project shop switched over from a to b: nothing was lost"
    world.lose("b")
    found = record(world, events, 40)
    assert found.keys() == {EventKind.FAILOVER_TOOK_OVER, EventKind.FAILOVER_DEGRADED}
    assert (
        "from b to a: unconfirmed writes (not followed by held output) of the 3s"
        in found[EventKind.FAILOVER_TOOK_OVER].message
    )
    assert EventKind.FAILOVER_TOOK_OVER not in record(world, FailoverEvents(), 2)


def test_each_new_cause_is_reported_and_the_last_one_resolves():
    world, events = FailoverWorld.running(), FailoverEvents()
    world.faults["b"] = {"fault": CopyFault.FULL}
    (draft,) = record(world, events, 70).values()
    assert (draft.severity, "the standby on b: its pool is nearly full" in draft.message) == (Severity.WARNING, True)
    world.faults = {"c": {"fault": CopyFault.DAMAGED}}
    (draft,) = record(world, events, 70).values()
    assert draft.message == "project shop: the standby on c: its copy is damaged"
    world.faults = {}
    assert record(world, events, 5).keys() == {EventKind.FAILOVER_PROTECTED}


def test_wrong_patch_raises_an_alert():
    world, events = FailoverWorld.running(), FailoverEvents()
    world.faults["b"] = {"wrong_patch": "data/db has other contents"}
    (draft,) = record(world, events, 35).values()
    assert draft.kind is EventKind.FAILOVER_DEGRADED
    assert "on b, patches differed from their snapshot (data/db has other contents)" in draft.message


@pytest.mark.medium
def test_lasting_delay_is_reported_without_calling_the_project_unprotected():
    world, events = FailoverWorld.running(), FailoverEvents()
    world.faults["a"] = {"delay": HoldDelay.SLOW}
    assert not record(world, events, 125), "one late response is reported for two minutes"

    (draft,) = record(world, events, 30).values()
    assert (draft.kind, draft.severity) == (EventKind.FAILOVER_SLOW, Severity.WARNING)
    assert draft.message.endswith("This does not reduce the project's protection")

    world.faults = {}
    assert record(world, events, 5).keys() == {EventKind.FAILOVER_CAUGHT_UP}


def test_outage_is_an_error_until_a_forced_switchover_that_admits_its_loss():
    world, events = FailoverWorld.running(nodes="abcd"), FailoverEvents()
    world.lose("a")
    world.lose("c")
    (draft,) = record(world, events, 40).values()
    assert (draft.kind, draft.severity) == (EventKind.FAILOVER_DOWN, Severity.ERROR)
    assert "the owner a has failed (it is unreachable), and no standby can take over" in draft.message
    world.order(SwitchProject, project="shop", node="n-b", accepts_loss=True)
    found = record(world, events, 10)
    assert found.keys() == {EventKind.FAILOVER_TOOK_OVER, EventKind.FAILOVER_UP}
    assert "even a confirmed one" in found[EventKind.FAILOVER_TOOK_OVER].message


def test_new_leader_and_restarted_node_end_what_was_reported_before():
    world, events = FailoverWorld.running(), FailoverEvents()
    world.faults["b"] = {"fault": CopyFault.FULL}
    assert not record(world, events, 40, is_leader=False)
    world.order(StopService, service="shop/web")
    assert record(world, events, 2).keys() == {EventKind.FAILOVER_PROTECTED}
    old = NodeEvent(sequence=1, at_ms=0, node="n-a", kind=EventKind.FAILOVER_DOWN, message="", service="shop/web")
    assert record(FailoverWorld.running(), FailoverEvents([old]), 2, is_leader=False).keys() == {EventKind.FAILOVER_UP}
