"""The rollout tracker's verdicts for sequences of polled states."""

import pytest
from msgspec.structs import replace

from orca.commands.rollout_tracker import RECOVERY_S, Goal, GoalKind, Rollout, ServiceFailure, Verdict, goals_of
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ServiceId, SpecRevision
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.services.views import RolloutState
from tests.support.orca.commands.views import allocation_view, service

WEB = ServiceId("default/web")
HEALTHY_2 = Goal(service=WEB, kind=GoalKind.HEALTHY, revision=SpecRevision(2))


def failures_of(verdict: Verdict | None) -> tuple[ServiceFailure, ...]:
    assert verdict is not None
    return verdict.failures


def test_rollout_is_followed_until_the_cluster_calls_it_completed() -> None:
    machine = Rollout((HEALTHY_2,))
    old = allocation_view("web", 0, 1, ready=True)
    step = machine.observe([service("web", old, revision=1, state=RolloutState.COMPLETED)])
    assert step.verdict is None  # the node asked has not applied the change yet
    assert step.changes == ()
    step = machine.observe([service("web", old, allocation_view("web", 0, 2), revision=2)])
    assert step.verdict is None
    assert [(change.revision, change.phase) for change in step.changes] == [(2, Phase.STARTING)]
    step = machine.observe([service("web", old, allocation_view("web", 0, 2, ready=True), revision=2)])
    assert [change.is_ready for change in step.changes] == [True]
    step = machine.observe(
        [service("web", allocation_view("web", 0, 2, ready=True), revision=2, state=RolloutState.COMPLETED)]
    )
    assert step.verdict == Verdict()


def test_failed_rollout_names_the_replicas_and_what_still_serves() -> None:
    machine = Rollout((HEALTHY_2,))
    bad = allocation_view("web", 1, 2, phase=Phase.BACKOFF, reason="exit code 1", restarts=5)
    view = service(
        "web",
        allocation_view("web", 0, 1, ready=True),
        bad,
        allocation_view("web", 2, 2, ready=True),
        revision=2,
        state=RolloutState.FAILED,
        message="web.2 does not stay up: exit code 1",
    )
    (failure,) = failures_of(machine.observe([view]).verdict)
    assert failure.unhealthy == (bad,)
    assert failure.serving == 1
    assert "does not stay up" in failure.message


def test_failed_first_revision_leaves_nothing_serving() -> None:
    machine = Rollout((Goal(service=WEB, kind=GoalKind.HEALTHY, revision=SpecRevision(1)),))
    view = service("web", allocation_view("web", 0, 1), state=RolloutState.FAILED)
    (failure,) = failures_of(machine.observe([view]).verdict)
    assert failure.serving is None


def test_completed_rollout_whose_replica_died_since_is_not_a_success() -> None:
    machine = Rollout((HEALTHY_2,))
    dead = allocation_view("web", 0, 2, phase=Phase.BACKOFF, reason="exit code 3", restarts=2)
    view = service("web", dead, revision=2, state=RolloutState.COMPLETED)
    (failure,) = failures_of(machine.observe([view]).verdict)
    assert "does not stay up: exit code 3" in failure.message


def test_completed_rollout_waits_while_a_replica_is_started_again() -> None:
    machine = Rollout((HEALTHY_2,))
    view = service("web", allocation_view("web", 0, 2, phase=Phase.STARTING), revision=2, state=RolloutState.COMPLETED)
    assert machine.observe([view]).verdict is None


def test_newer_revision_ends_the_wait_for_this_one() -> None:
    machine = Rollout((HEALTHY_2,))
    (failure,) = failures_of(machine.observe([service("web", revision=3, state=RolloutState.COMPLETED)]).verdict)
    assert "superseded by revision 3" in failure.message


def test_service_that_vanishes_ends_the_wait_only_after_it_was_seen() -> None:
    machine = Rollout((HEALTHY_2,))
    assert machine.observe([]).verdict is None
    machine.observe([service("web", revision=2)])
    (failure,) = failures_of(machine.observe([]).verdict)
    assert failure.message == "was removed in the meantime"


def test_timeout_reports_what_was_pending() -> None:
    machine = Rollout((HEALTHY_2,))
    late = allocation_view("web", 0, 2, reason="readiness: connection refused", phase=Phase.RUNNING)
    machine.observe([service("web", late, allocation_view("web", 0, 1, ready=True), revision=2)])
    (failure,) = machine.expire("30s").failures
    assert failure.message == "is not healthy after 30s; the change continues in the background"
    assert failure.unhealthy == (late,)
    assert failure.serving == 1


def test_verdict_waits_for_all_goals_except_those_blocked_by_the_failure() -> None:
    names = (ServiceId("default/db"), ServiceId("default/web"))
    goals = tuple(Goal(service=name, kind=GoalKind.HEALTHY, revision=SpecRevision(1)) for name in names)
    failed = service("db", allocation_view("db"), state=RolloutState.FAILED, message="no")
    machine = Rollout(goals)
    assert machine.observe([failed, service("web", allocation_view("web"))]).verdict is None
    step = machine.observe([failed, service("web", blocked="waits for db")])
    assert [failure.service for failure in failures_of(step.verdict)] == ["default/db", "default/web"]


def test_stopping_is_done_when_no_replica_is_left() -> None:
    machine = Rollout((Goal(service=WEB, kind=GoalKind.STOPPED),))
    going = allocation_view("web", 0, ready=True, desired=DesiredStatus.STOPPED, phase=Phase.STOPPING)
    step = machine.observe([service("web", going, is_stopped=True)])
    assert step.verdict is None
    assert step.services[0].message == "1 replica left"
    gone = allocation_view("web", 0, desired=DesiredStatus.STOPPED, phase=Phase.STOPPED)
    assert machine.observe([service("web", gone, is_stopped=True)]).verdict == Verdict()


def test_service_started_again_while_it_stops_ends_the_wait() -> None:
    machine = Rollout((Goal(service=WEB, kind=GoalKind.STOPPED),))
    machine.observe([service("web", allocation_view("web", phase=Phase.STOPPING), is_stopped=True)])
    (failure,) = failures_of(machine.observe([service("web", allocation_view("web"))]).verdict)
    assert failure.message == "was started again in the meantime"


def test_removal_is_done_when_the_service_is_not_listed() -> None:
    machine = Rollout((Goal(service=WEB, kind=GoalKind.GONE),))
    assert machine.observe([service("web", allocation_view("web", ready=True))]).verdict is None
    assert machine.observe([]).verdict == Verdict()


def test_job_is_done_when_its_rollout_is() -> None:
    machine = Rollout((HEALTHY_2,))
    job = service("web", allocation_view("web", 0, 2), revision=2, is_job=True)
    assert machine.observe([job]).verdict is None
    done = allocation_view("web", 0, 2, phase=Phase.COMPLETED)
    completed = service("web", done, revision=2, is_job=True, state=RolloutState.COMPLETED)
    assert machine.observe([completed]).verdict == Verdict()


def test_identical_poll_result_is_not_an_update() -> None:
    machine = Rollout((HEALTHY_2,))
    view = service("web", allocation_view("web", 0, 2), revision=2)
    assert machine.observe([view]).changes
    assert machine.observe([view]).changes == ()


def test_deploy_waits_for_removals_until_they_are_gone() -> None:
    changes = (
        ServiceChange(service=WEB, action=ChangeAction.UPDATE, revision=SpecRevision(2)),
        ServiceChange(service=ServiceId("default/old"), action=ChangeAction.REMOVE, revision=SpecRevision(4)),
    )
    assert [goal.kind for goal in goals_of(changes)] == [GoalKind.HEALTHY, GoalKind.GONE]


@pytest.mark.parametrize(
    ("phase", "silent_ms"), [(Phase.PENDING, None), (Phase.PENDING, 9), (Phase.STARTING, 9), (Phase.BACKOFF, 9)]
)
def test_replica_on_a_dead_node_counts_only_until_it_is_replaced(phase: Phase, silent_ms: int | None) -> None:
    replicas = [
        allocation_view("web", 0, 2, ready=True),
        allocation_view("web", 1, 2, id="lost", phase=phase, silent_ms=silent_ms),
    ]
    fields = {"revision": 2, "replicas": 2, "state": RolloutState.COMPLETED}
    assert Rollout((HEALTHY_2,)).observe([service("web", *replicas, **fields)]).verdict != Verdict()
    replicas.append(allocation_view("web", 1, 2, ready=True))
    assert Rollout((HEALTHY_2,)).observe([service("web", *replicas, **fields)]).verdict == Verdict()


CRASHED = allocation_view("web", 0, 2, phase=Phase.BACKOFF, reason="exit code 137", restarts=3)
RESTARTED = allocation_view("web", 0, 2, ready=True, restarts=3)


def test_failure_names_the_crashing_replica_even_if_running_at_the_last_poll() -> None:
    machine = Rollout((HEALTHY_2,))
    machine.observe([service("web", CRASHED, revision=2)])
    step = machine.observe([service("web", RESTARTED, revision=2, state=RolloutState.FAILED)])
    assert [failure.unhealthy for failure in failures_of(step.verdict)] == [(CRASHED,)]


@pytest.mark.parametrize("recovers", [True, False])
def test_service_that_crashed_during_the_wait_succeeds_only_if_it_then_stays_up(recovers: bool) -> None:
    machine = Rollout((HEALTHY_2, Goal(service=ServiceId("default/old"), kind=GoalKind.GONE)))
    down, up = (service("web", one, revision=2, state=RolloutState.COMPLETED) for one in (CRASHED, RESTARTED))
    assert machine.observe([down, service("old")], 0).verdict is None
    assert machine.observe([up], 1).verdict is None
    assert machine.deadline() == 1 + RECOVERY_S
    assert bool(failures_of(machine.observe([up if recovers else down], machine.deadline()).verdict)) is not recovers


@pytest.mark.parametrize(
    ("action", "views"),
    [
        (ChangeAction.UPDATE, []),
        (ChangeAction.UPDATE, [service("web", revision=1)]),
        (ChangeAction.UPDATE, [replace(service("web", revision=2), is_stopped=True)]),
        (ChangeAction.REMOVE, [service("web", revision=3)]),
    ],
)
def test_deploy_that_was_undone_before_the_first_update_fails(action, views):
    goals = goals_of([ServiceChange(service=WEB, action=action, revision=2)], committed=7)
    (failure,) = failures_of(Rollout(goals).observe(views, state_revision=8).verdict)
    assert "in the meantime" in failure.message


@pytest.mark.parametrize("state", [{"silent_ms": 9000}, {"desired": DesiredStatus.STOPPED}])
def test_unreachable_or_removed_replica_does_not_count_as_serving(state) -> None:
    old = replace(allocation_view("web", 0, 1, ready=True), **state)
    view = service("web", old, revision=2, state=RolloutState.FAILED)
    (failure,) = failures_of(Rollout((HEALTHY_2,)).observe([view]).verdict)
    assert failure.serving is None
