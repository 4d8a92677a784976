"""The random system test repeats its steps, covers every kind, and its checks notice what they are meant to."""

import itertools
import time

import pytest

from tests.system.chaos.checks import UNRESPONSIVE_S, Health, Moves, Responses, Rows
from tests.system.chaos.history import History, ViolationError
from tests.system.chaos.lineage import Lineage, Upload
from tests.system.chaos.schedule import (
    ACTIONS,
    EXPECTATIONS,
    FAULTS,
    GOING_BACK,
    REPLICATED_ACTIONS,
    UPDATING,
    Step,
    episodes,
)
from tests.system.chaos.test_chaos import EPISODES
from tests.system.chaos.traffic import Outcome
from tests.system.chaos.workload import Release, Workload


def outcome(at=0, **fields):
    defaults = {"name": "orders", "via": "sql", "service": "orders", "release": Release(), "files": "1"}
    return Outcome("n1", sent_at=at, ended_at=at + 0.1, **defaults | fields)


def test_steps_follow_from_the_seed_and_include_every_action_and_fault():
    first, again, other = (list(itertools.islice(episodes(seed), 2000)) for seed in (1, 1, 2))
    assert first == again != other
    assert {step.kind for one in first for step in one.steps} >= {
        *ACTIONS,
        *EXPECTATIONS,
        *FAULTS,
        *GOING_BACK,
        *UPDATING,
    }
    aimed = {step.kind for one in first for step in one.steps if step.subject == "ledger"}
    assert aimed >= {*REPLICATED_ACTIONS, *FAULTS, "prune_member"}


@pytest.mark.parametrize("seed", range(0, 300, 30))
def test_every_run_loses_an_owner_and_a_primary_and_plays_an_update_and_a_restore(seed):
    played = [episode.steps for episode in itertools.islice(episodes(seed), EPISODES)]

    def survives_loss(subject, expectation):
        losses = (Step("power", subject, "off"), Step("partition", subject, "both ways"))
        return any((loss, Step(expectation, subject)) in played for loss in losses)

    assert survives_loss("press", "accepts_uploads")
    assert survives_loss("ledger", "accepts_writes")
    assert any(steps[0].kind == "update" for steps in played)
    assert any(step.kind == "go_back" for steps in played for step in steps)


@pytest.mark.parametrize(
    ("fields", "violation"),
    [
        ({"service": "users"}, "wrong service"),
        ({"release": Release(env="9")}, "wrong revision"),
        ({"files": "2"}, "lost data"),
    ],
)
def test_response_from_elsewhere_is_a_violation(fields, violation):
    history = History()
    responses = Responses(Workload(None, "", None), history)
    responses.judge(outcome())
    history.check()
    responses.judge(outcome(**fields))
    with pytest.raises(ViolationError, match=violation):
        history.check()


def test_only_an_announced_loss_of_rows_is_excused():
    history = History()
    rows = Rows(history)
    for at in (1, 2, 3):
        rows.judge(outcome(at, row=f"orders:{at}"))
    rows.announce_loss("orders", 1.5, 2.5)
    rows.check("orders", lambda: ["orders:1", "orders:3"])
    history.check()
    rows.check("orders", lambda: ["orders:1"])
    with pytest.raises(ViolationError, match="lacks 1 of 2 rows"):
        history.check()


def test_healthy_service_that_never_responds_is_a_violation():
    history = History()
    health = Health(history)
    views = [{"name": "orders", "is_stopped": False, "rollout": {"state": "completed"}, "ready": 1, "replicas": 1}]
    health.observe("n1", views)
    for delay_s in (1, 2, UNRESPONSIVE_S, UNRESPONSIVE_S + 2):
        history.check()
        health.judge(outcome(time.time() + delay_s, error="timed out"))
        health.observe("n1", views)
    with pytest.raises(ViolationError, match="not healthy"):
        history.check()


def test_name_that_stays_on_a_standby_is_a_violation_even_if_the_service_is_not_healthy():
    history = History()
    health = Health(history)
    for delay_s in (1, UNRESPONSIVE_S, UNRESPONSIVE_S + 2):
        history.check()
        health.judge(outcome(time.time() + delay_s, name="ledger", error="in a read-only transaction"))
        health.observe("n1", [{"name": "ledger", "is_stopped": False, "blocked": "waiting"}])
    with pytest.raises(ViolationError, match="read-only"):
        history.check()


def test_second_move_for_one_fault_is_a_violation():
    history = History()
    moves = Moves(history)
    moves.begin_episode(1)
    for _ in range(3):
        moves.observe([{"project": "press", "takeover": {"at_ms": 1, "source": "n1"}}])
    history.check()
    moves.observe([{"project": "press", "takeover": {"at_ms": 2, "source": "n2"}}])
    with pytest.raises(ViolationError, match="needless move"):
        history.check()


UPLOADS = [Upload(name, at, at + 0.5) for at, name in enumerate("abcdefg")]
"""`a` is in the earlier data, `b` may be, and `c` is not. The restore begins before `d`."""


@pytest.mark.parametrize(
    ("restored", "undone", "violation"),
    [
        ("afg", "abcde", ""),
        ("abg", "abcdef", ""),
        ("fg", "abcde", "lost data"),
        ("acfg", "abcde", "wrong data"),
        ("aeg", "abcdf", "lost data"),
        ("afg", "abcd", "lost data"),
        ("afg", "abcdeg", "wrong data"),
    ],
)
def test_restore_and_undo_must_give_exactly_the_uploads_of_their_data(restored, undone, violation):
    history = History()
    lineage = Lineage(history)
    lineage.after_restore(UPLOADS, set(restored), data_at=0.9, asked_for=1.9, began_at=2.9)
    lineage.after_undo(UPLOADS, set(undone), began_at=10)
    lineage.check(UPLOADS, set(undone))
    assert "".join(history.lines).partition("VIOLATION: ")[2].partition(":")[0] == violation
