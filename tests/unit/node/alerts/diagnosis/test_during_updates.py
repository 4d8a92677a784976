"""An update hides the failures that it deals with, and alerts when it cannot."""

import pytest
from msgspec.structs import replace

from consensus.state.records.restores import ProjectRestore, ReplacedData
from node.alerts.diagnosis.during_updates import is_part_of_update, undo_advice
from node.services.updates.events import UpdateEvents
from orca.model.alerts.views import AlertRule, AlertState, AlertView
from orca.model.events import Severity
from orca.model.restores.views import RestorePhase
from orca.model.updates.progress import UpdatePhase
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import World
from tests.support.consensus.update_records import put_update

CRASH = AlertView(
    id="crash-loop:default/web",
    rule=AlertRule.CRASH_LOOP,
    severity=Severity.ERROR,
    state=AlertState.FIRING,
    subject="web",
    service="default/web",
    since_ms=20,
    last_ms=20,
    facts=(),
)


@pytest.fixture
def world():
    world = World()
    world.state.schema = 6
    world.put(make_spec())
    return world


@pytest.mark.parametrize(
    ("phase", "fields", "is_hidden"),
    [
        (UpdatePhase.REHEARSING, {"service": "rehearsal/web"}, True),
        (UpdatePhase.REHEARSING, {}, False),
        (UpdatePhase.APPLYING, {}, True),
        (UpdatePhase.APPLYING, {"since_ms": 5}, False),
        (UpdatePhase.APPLYING, {"rule": AlertRule.UPDATE_FAILED}, False),
        (UpdatePhase.UNDONE, {"resolved_at_ms": 25}, True),
        (UpdatePhase.DONE, {}, False),
    ],
)
def test_only_failures_in_the_rehearsal_or_behind_the_gate_are_hidden(world, phase, fields, is_hidden):
    put_update(world.state, "default", phase, shut_at_ms=10, phase_at_ms=30)
    assert is_part_of_update(world.state, replace(CRASH, **fields)) == is_hidden


def test_undo_is_named_only_while_it_returns_to_before_the_update(world):
    state = world.state
    put_update(state, "default", UpdatePhase.DONE)
    kept = ReplacedData(at_ms=0, sources=())
    restore = ProjectRestore(id="u-1", phase=RestorePhase.DONE, began_at_ms=0, actor="", sources=(), replaced=(kept,))
    state.restores["default"] = restore
    assert "`orca restore default --undo`" in undo_advice(state, CRASH, 30)
    assert not undo_advice(state, CRASH, kept.until_ms)
    assert not undo_advice(state, replace(CRASH, root_node="n1"), 30)

    state.restores["default"] = replace(restore, id="later")
    assert not undo_advice(state, CRASH, 30)


def test_overdue_or_failed_update_alerts_until_the_project_runs_again(world):
    events = UpdateEvents()

    def kinds(after_s):
        return [draft.kind.value for draft in events.step(world.state, world.at_ms + after_s * 1000, is_leader=True)]

    put_update(world.state, "default", UpdatePhase.UNDOING, shut_at_ms=world.at_ms)
    assert kinds(310) == []
    assert kinds(500) == ["update.failed"]

    put_update(world.state, "default", UpdatePhase.FAILED, phase_at_ms=world.at_ms)
    assert kinds(510) == ["update.ended", "update.failed"]
    assert kinds(520) == []

    world.at_ms += 1000
    world.put(make_spec(image="web:2"))
    assert kinds(530) == ["update.recovered"]
