"""Event-triggered runs: one per event, in order, and never triggered by themselves."""

import json
from typing import Any

import pytest

from node.services.cron.event_trigger_queue import WAITING_MAX, EventQueue, next_run
from node.services.cron.schedule_policy import GRACE_MS, RUNS_KEPT, Decision, orphans, request_of
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId
from orca.model.replicas.allocation import AllocationStatus
from orca.model.spec.job_derivation import EVENT_VARIABLE, EVENTS_DROPPED_VARIABLE, SCHEDULED
from orca.model.spec.service import OverlapPolicy, ScheduleSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec

TELL = ServiceId("default/tell")


class Told(Cluster):
    """A cluster with a service that runs after events; a run is over when it is stopped, as it never has replicas."""

    def __init__(self, *kinds: str, overlap: OverlapPolicy = OverlapPolicy.FORBID) -> None:
        super().__init__()
        self.statuses: dict[AllocationId, AllocationStatus] = {}
        self.put(make_spec("tell", schedule=ScheduleSpec(events=kinds or ("member.*",), overlap=overlap)))
        self.waiting = EventQueue()
        self.sequence = 0

    def event(self, kind: EventKind = EventKind.MEMBER_FAILED, message: str = "", **fields: Any) -> NodeEvent:
        self.sequence += 1
        self.at_ms += 1_000
        given = {"node": NodeId("n-a"), "message": message or f"happening {self.sequence}", "at_ms": WallMs(self.at_ms)}
        return NodeEvent(kind=kind, sequence=self.sequence, **{**given, **fields})

    def decide(self, *events: NodeEvent) -> Decision:
        now_ms = WallMs(self.at_ms)
        self.waiting.add(self.record(TELL), events, now_ms)
        return next_run(self.state, self.statuses, self.record(TELL), self.waiting, now_ms)

    def carry_out(self, *events: NodeEvent, ends: bool = True) -> str:
        """The message of the event that a run is started for, empty for none."""
        decision = self.decide(*events)
        for run in decision.removes:
            self.remove(run)
        if decision.start is None:
            return ""
        self.put(decision.start, request_id=request_of(TELL, decision.cause))
        self.waiting.started()
        if ends:
            self.stop(decision.start.id)
        return str(json.loads(decision.start.env[EVENT_VARIABLE])["message"])


def test_run_has_its_event_and_the_time_of_it_in_its_name() -> None:
    world = Told()
    start = world.decide(world.event(message="n3 ${secrets.db} failed", at_ms=WallMs(1_774_746_059_500))).start
    assert start is not None
    assert start.name.startswith("tell-20260329010059-")
    assert (start.is_job, start.schedule, start.labels) == (True, None, {SCHEDULED: "tell"})
    assert "${" not in start.env[EVENT_VARIABLE], "what others wrote opens no secret"
    assert json.loads(start.env[EVENT_VARIABLE])["message"] == "n3 ${secrets.db} failed"
    assert EVENTS_DROPPED_VARIABLE not in start.env


@pytest.mark.parametrize(
    ("kind", "fields", "runs"),
    [
        (EventKind.SERVICE_SCALED, {"service": "default/web"}, True),
        (EventKind.NODE_STARTED, {}, True),
        (EventKind.ROLLOUT_FAILED, {"service": "default/web"}, False),
        (EventKind.SERVICE_SCALED, {"service": "shop/web"}, False),
        (EventKind.SERVICE_STOPPED, {"service": "default/tell"}, False),
        (EventKind.SERVICE_DEPLOYED, {"service": "default/tell-20260329010059-3fa2c1"}, False),
        (EventKind.SERVICE_DEPLOYED, {"service": "default/other-20260329010059-3fa2c1"}, False),
        (EventKind.SERVICE_DEPLOYED, {"service": "default/backup-202603290100"}, True),
    ],
)
def test_trigger_matches_kind_and_project_and_ignores_triggered_runs(
    kind: EventKind, fields: dict[str, Any], runs: bool
) -> None:
    world = Told("service.*", "node.started")
    assert bool(world.carry_out(world.event(kind, **fields))) is runs


def test_each_event_starts_one_run_across_nodes_and_leaders() -> None:
    world = Told("member.*", "service.*")
    seen = world.event(message="n3 failed")
    decided = world.event(EventKind.SERVICE_SCALED, "web is scaled", log_index=LogIndex(7))
    own = world.event(EventKind.MEMBER_LEFT, "n4 left")
    found = [world.carry_out(seen, decided, own) for _ in range(4)]
    assert found == ["n3 failed", "web is scaled", "n4 left", ""]
    world.waiting = EventQueue()  # another node leads, and hears it from others
    later = NodeEvent(
        sequence=1, node=NodeId("n-b"), kind=seen.kind, message=seen.message, at_ms=WallMs(seen.at_ms + 900)
    )
    again = NodeEvent(
        sequence=2, node=NodeId("n-b"), kind=decided.kind, message=decided.message, at_ms=WallMs(world.at_ms),
        log_index=LogIndex(7),
    )  # fmt: skip
    assert [world.carry_out(later, again, own) for _ in range(2)] == ["", ""]
    world.at_ms += 20_000
    assert world.carry_out(world.event(message="n3 failed")) == "n3 failed", "it happened again"


def test_old_or_pre_deploy_events_start_no_run() -> None:
    world = Told()
    old = world.event()
    world.put(make_spec("tell", "tell:2", schedule=ScheduleSpec(events=("member.*",))))
    assert world.carry_out(old) == ""
    late = world.event()
    world.at_ms += GRACE_MS + 1
    assert world.carry_out(late) == ""


@pytest.mark.parametrize(
    ("overlap", "found", "left"),
    [
        (OverlapPolicy.FORBID, ["one", "", ""], 1),
        (OverlapPolicy.ALLOW, ["one", "two", "three"], 3),
        (OverlapPolicy.REPLACE, ["one", "two", "three"], 1),
    ],
)
def test_overlap_policy_decides_whether_the_next_run_waits(overlap: OverlapPolicy, found: list[str], left: int) -> None:
    world = Told(overlap=overlap)
    events = [world.event(message=word) for word in ("one", "two", "three")]
    assert [world.carry_out(*events, ends=False) for _ in events] == found
    assert len(world.state.services) - 1 == left


def test_event_flood_runs_the_newest_and_reports_the_skipped_count() -> None:
    world = Told()
    flood = [world.event(at_ms=WallMs(world.at_ms + 1)) for _ in range(WAITING_MAX + 7)]
    world.at_ms = flood[0].at_ms
    start = world.decide(*flood).start
    assert start is not None
    assert start.env[EVENTS_DROPPED_VARIABLE] == "7"
    assert world.carry_out() == flood[7].message
    following = world.decide().start
    assert following is not None
    assert EVENTS_DROPPED_VARIABLE not in following.env


def test_stopped_service_ignores_events() -> None:
    world = Told()
    world.stop(TELL)
    assert world.carry_out(world.event()) == ""
    world.start(TELL)
    assert world.carry_out() == ""


def test_finished_runs_are_kept_a_minute_and_the_last_indefinitely() -> None:
    world = Told()
    for _ in range(RUNS_KEPT + 3):
        world.carry_out(world.event())
    assert len(world.state.services) - 1 == RUNS_KEPT + 3
    world.at_ms += 2 * GRACE_MS
    world.carry_out()
    assert len(world.state.services) - 1 == RUNS_KEPT
    world.remove(TELL)
    assert len(orphans(world.state)) == RUNS_KEPT
