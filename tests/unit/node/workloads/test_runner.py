"""The replica runner on a real, unstarted cluster stack, with a recording reconciler."""

from collections.abc import Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.replica import AppliedCommand
from consensus.state.apply import apply
from consensus.state.commands import AdmitNode
from node.alerts.event_retention import RetainedEvents
from node.app_data.backups.restore_locks import RestoreLocks
from node.cluster.pki.setup import StartupTrust
from node.cluster.setup import ClusterServices
from node.core.clock.node_clock import NodeClock
from node.core.clock.real_clock import SystemClock, SystemIds
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.tasks.callback_hooks import Hook
from node.feature import NodeContext
from node.store.data_directory import DataDirectory
from node.store.event_log import EventLog
from node.store.event_recorder import EventRecorder
from node.store.lmdb_environment import Environment
from node.store.raft_log_store import FileLogStore
from node.workloads import finished_job_disk_writer
from node.workloads.attached_runs import AttachedRuns
from node.workloads.reconciler.events_and_effects import (
    AssignmentsChanged,
    Event,
    HealthChanged,
    HealthVerdict,
    StartProbes,
    StatusChanged,
)
from node.workloads.runner import ReplicaRunner
from node.workloads.start_preparation import WorkloadBuilder
from orca.config import NodeConfig
from orca.errors import StoreFullError
from orca.model.events import EventKind
from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId, SpecRevision
from orca.model.replicas.allocation import AllocationStatus, Phase
from orca.model.spec.service import MountSpec, RuntimeKind
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.fakes.runtime import FakeRuntime


@dataclass
class Inbox:
    """The part of a reconciler's driver that others see."""

    events: list[Event] = field(default_factory=list)

    def post(self, event: Event) -> None:
        self.events.append(event)

    def assignments(self) -> AssignmentsChanged:
        return [one for one in self.events if isinstance(one, AssignmentsChanged)][-1]


class Parts:
    def __init__(self, environment, path, started, log):
        clock, identity = NodeClock(SystemClock()), started.identity
        self.inbox, self.planned = Inbox(), 0
        self.observed, self.restores, self.facts = WatchedObservedTable(), RestoreLocks(), make_node("a")
        self.events = EventLog(environment, identity.node, RetainedEvents)
        self.context = NodeContext(
            config=NodeConfig(docker=False),
            identity=identity,
            clock=clock,
            ids=SystemIds(),
            data_path=path,
            environment=environment,
            blobs=None,
            events=self.events,
            record=EventRecorder(self.events, clock),
            observed=self.observed,
        )
        self.cluster = ClusterServices(self.context, log, started, self.facts, lambda: None)
        self.cluster.replica.observed_state_changed = self.plan
        builder = WorkloadBuilder(
            identity=identity,
            restores=self.restores,
            blobs=None,
            secrets=None,
            files=None,
            mounts=None,
            previous_writers=None,
            state=None,
            images=None,
        )
        traffic = SimpleNamespace(
            publish_routes=lambda: None,
            publish_statuses=lambda: None,
            address_of=lambda _: "",
            addresses_changed=Hook(),
        )
        self.runner = ReplicaRunner(
            self.context,
            self.cluster,
            {RuntimeKind.DOCKER: FakeRuntime()},
            builder,
            traffic,
            None,
            attached=AttachedRuns(lambda _: False),
        )
        self.runner.reconciler = self.inbox
        self.ended = self.runner.journal._jobs

    def plan(self):
        self.planned += 1

    def accepts_work(self):
        return self.observed.nodes[self.facts.id].accepts_work

    def applied(self):
        command, index = AdmitNode(node=NodeId("n-9"), name="nine", at_ms=WallMs(0)), LogIndex(1)
        outcome = apply(self.cluster.replica.state, index, command)
        self.cluster.changes.applied([AppliedCommand(index=index, command=command, outcome=outcome)])


@asynccontextmanager
async def joined(tmp_path):
    with (
        DataDirectory.open(tmp_path / "data") as directory,
        Environment.open(directory, map_bytes_max=2**20) as environment,
    ):
        started = StartupTrust(NodeConfig(), environment, SystemClock(), SystemIds(), "one")
        with FileLogStore.open(environment) as log:
            parts = Parts(environment, tmp_path, started, log)
            async with trio.open_nursery() as nursery:
                await nursery.start(parts.runner.journal.run)
                await nursery.start(parts.runner.health.run)
                yield parts
                nursery.cancel_scope.cancel()


async def eventually(is_so: Callable[[], bool]) -> None:
    with trio.fail_after(20):
        while not is_so():  # noqa: ASYNC110 - what it waits for has no event
            await trio.sleep(0.005)


def status(phase: Phase, version: int = 1) -> AllocationStatus:
    return AllocationStatus(
        allocation=AllocationId("a"),
        service=ServiceId("default/web"),
        node=NodeId("n-1"),
        revision=SpecRevision(1),
        phase=phase,
        version=version,
    )


async def test_nothing_is_assigned_before_log_replay_and_empty_state_is_untrusted(
    tmp_path: Path,
) -> None:
    async with joined(tmp_path) as parts:
        parts.cluster.changes.applied([])
        assert not parts.inbox.events
        parts.cluster.go_live()
        assert parts.inbox.assignments() == AssignmentsChanged(assignments=(), is_trusted=False)
        parts.applied()
        assert parts.inbox.assignments().is_trusted


async def test_node_whose_store_is_full_takes_no_new_work_until_a_write_goes_through(tmp_path: Path) -> None:
    async with joined(tmp_path) as parts:
        parts.cluster.go_live()
        parts.cluster.changes.store_refused("no room")
        parts.cluster.changes.store_refused("no room")
        assert not parts.accepts_work()
        parts.applied()
        assert parts.accepts_work()


async def test_store_that_was_full_only_while_the_node_started_does_not_keep_it_from_work(tmp_path: Path) -> None:
    async with joined(tmp_path) as parts:
        parts.cluster.changes.store_refused("no room")
        assert not parts.accepts_work()
        parts.cluster.go_live()
        assert parts.accepts_work()


async def test_job_completion_is_persisted_even_if_the_disk_is_full_at_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(finished_job_disk_writer, "RETRY_S", 0.01)
    async with joined(tmp_path) as parts:
        keep, tries = parts.ended.keep, 0

        async def keep_later(one: AllocationStatus) -> None:
            nonlocal tries
            tries += 1
            if tries < 3:
                raise StoreFullError("no room")
            await keep(one)

        monkeypatch.setattr(parts.ended, "keep", keep_later)
        parts.runner.perform(StatusChanged(status=status(Phase.COMPLETED)))
        await eventually(lambda: AllocationId("a") in parts.ended.load())
        await eventually(parts.accepts_work)


async def test_only_a_changed_status_triggers_replanning(tmp_path: Path) -> None:
    async with joined(tmp_path) as parts:
        parts.runner.perform(StatusChanged(status=status(Phase.RUNNING, version=2)))
        parts.runner.perform(StatusChanged(status=status(Phase.RUNNING, version=2)))
        assert parts.planned == 1
        assert parts.observed.statuses[AllocationId("a")].phase is Phase.RUNNING


async def test_probe_results_reach_the_reconciler(tmp_path: Path) -> None:
    async with joined(tmp_path) as parts:
        parts.runner.perform(StartProbes(allocation=AllocationId("a"), spec=make_spec(), endpoints=()))
        ready = HealthChanged(allocation=AllocationId("a"), verdict=HealthVerdict.READY)
        await eventually(lambda: ready in parts.inbox.events)


async def test_event_of_the_node_is_in_its_history(tmp_path: Path) -> None:
    async with joined(tmp_path) as parts, trio.open_nursery() as nursery:
        await nursery.start(parts.events.run)
        parts.context.record(EventKind.NODE_STARTED, "one started")
        await eventually(lambda: parts.events.last_sequence == 1)
        nursery.cancel_scope.cancel()


async def test_no_replica_is_created_while_its_volume_is_restored(tmp_path: Path) -> None:
    spec = make_spec(mounts=(MountSpec(target="/data", source="data"),))
    assignment: Any = SimpleNamespace(allocation=SimpleNamespace(slot=0), spec=spec)
    async with joined(tmp_path) as parts:
        with parts.restores.lock(spec.project, "data"), trio.move_on_after(0.01) as waiting:
            await parts.runner.workload(assignment)
    assert waiting.cancelled_caught
