"""Events from Raft commands: one per applied change, none for rejections."""

from msgspec.structs import replace

from consensus.replica import AppliedCommand
from consensus.state.commands import Command, CommitPlan, RolloutUpdate, StopService
from node.monitoring.raft_command_events import events_of
from orca.model.events import EventKind, Severity
from orca.model.ids import LogIndex, RequestId, ServiceId
from orca.model.services.views import RolloutState
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

WEB = ServiceId("default/web")


def told(cluster: Cluster, command: Command):
    outcome = cluster.apply(command)
    applied = AppliedCommand(index=LogIndex(cluster.index), command=command, outcome=outcome)
    return [
        replace(one, message=getattr(one.message, "message", one.message)) for one in events_of(cluster.state, applied)
    ]


def stop(request: str = "x") -> StopService:
    return StopService(request_id=RequestId(request), at_ms=WallMs(0), actor="ann", service=WEB)


def test_change_event_names_its_actor() -> None:
    cluster = Cluster()
    cluster.put(make_spec())
    (found,) = told(cluster, stop())
    assert (found.kind, found.message) == (EventKind.SERVICE_STOPPED, "web was stopped by ann, revision 1")


def test_rejections_repeats_and_no_ops_emit_no_event() -> None:
    cluster = Cluster()
    assert not told(cluster, stop("refused"))
    cluster.put(make_spec())
    assert told(cluster, stop("x"))
    assert not told(cluster, stop("x")), "the same request again"
    assert not told(cluster, stop("y")), "it is stopped already"


def test_plan_emits_events_for_placements_and_finished_rollouts() -> None:
    world = World(nodes=(make_node("a"),))
    world.put(make_spec())
    world.think()
    assert world.plan is not None
    assert world.plan.command is not None
    applied = AppliedCommand(
        index=LogIndex(world.index),
        command=world.plan.command,
        outcome=world.apply(CommitPlan(base=world.state.revision, at_ms=WallMs(0))),
    )
    applied = AppliedCommand(index=LogIndex(world.index), command=applied.command, outcome=applied.outcome)
    assert [getattr(one.message, "message", one.message) for one in events_of(world.state, applied)] == [
        "web.1 was placed on n-a"
    ]
    for state, severity, message in (
        (RolloutState.COMPLETED, Severity.INFO, "rollout of web completed (revision 1)"),
        (RolloutState.FAILED, Severity.ERROR, "web: too late (revision 1)"),
    ):
        update = RolloutUpdate(
            service=WEB,
            revision=world.record().current.revision,
            state=state,
            healthy=1,
            deadline_at_ms=WallMs(0),
            message="too late",
        )
        (found,) = told(world, CommitPlan(base=world.state.revision, at_ms=WallMs(0), rollouts=(update,)))
        assert (found.severity, found.message) == (severity, message)
