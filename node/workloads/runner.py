"""Run the replicas assigned to this node: connect the reconciler to state, probes, leases and traffic."""

import typing
from collections.abc import AsyncGenerator, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Final, assert_never

import msgspec
import trio

from consensus.scheduler.reconciliation.rollout_pacing import needs_probation
from consensus.scheduler.run_overlap import usual_run_of
from consensus.state.cluster import ClusterState
from consensus.state.queries.failover.kept_hostnames import HOSTNAME_DIGITS
from node.app_data.pool_members.start_guard import StartGuard, hold_back_unstored
from node.app_data.postgres.driver import MemberDriver
from node.app_data.postgres.member import Decision
from node.app_data.volumes.transfer.ownership_check import OwnershipCheck
from node.cluster.setup import ClusterServices
from node.core.monitoring.event_identity import OOM_KILL, EventDraft
from node.core.secrets.credential_masking import ciphertexts_in
from node.core.services.permit import NO_PERMIT, Permit
from node.core.tasks.callback_hooks import Hook
from node.feature import NodeContext
from node.runtime.docker.runtime import DockerRuntime
from node.runtime.interface import ProcessKilled, Runtime, RuntimeEvent, RuntimeStateChanged, Workload
from node.store.finished_jobs import FinishedJobs
from node.workloads.attached_runs import AttachedRuns
from node.workloads.disconnect.driver import DisconnectMonitor
from node.workloads.disconnect.policy import merge_permits
from node.workloads.early_creation import EarlyCreation
from node.workloads.finished_job_disk_writer import JobJournal
from node.workloads.health.machine import HealthTransition
from node.workloads.health.probation import Probation
from node.workloads.health.probe_runner import HealthDriver, exec_through
from node.workloads.health.probe_selection import ProbeSet, during_update, on_new_volumes, probes_of, with_port_wait
from node.workloads.log_archive.recorder import LogRecorder
from node.workloads.member_readiness import MemberReadiness
from node.workloads.own_files.keeper import FileKeeper
from node.workloads.own_files.search import FileSearch
from node.workloads.reconciler.driver import ReconcilerDriver
from node.workloads.reconciler.events_and_effects import (
    Assignment,
    HealthChanged,
    HealthVerdict,
    RecordEvent,
    RuntimeReported,
    StartProbes,
    StatusChanged,
    StatusDropped,
    StopProbes,
)
from node.workloads.reconciler.machine import Reconciler
from node.workloads.reconciler_adapter import AssignmentTracker, affects_routes, is_final, verdict_of
from node.workloads.singletons.setup import make_singletons
from node.workloads.start_preparation import WorkloadBuilder
from node.workloads.stop_order import StopOrderDriver, local_dependants
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, display_name
from orca.model.replicas.allocation import Allocation, AllocationStatus, Endpoint, Phase
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import local_volumes

_HOST_SHUTS_DOWN: Final = "its host is shutting down"


class Traffic(typing.Protocol):
    """The subset of `node.ingress` that the runner needs."""

    @property
    def addresses_changed(self) -> Hook[[]]:
        """Called when `address_of` may have changed for running replicas."""

    def address_of(self, allocation: AllocationId) -> str:
        """Return the cluster address of a running replica; empty if it has none."""

    def publish_statuses(self) -> None:
        """Like `publish_routes`, but may wait for more statuses if there are very many."""

    def publish_routes(self) -> None:
        """Give the proxy the current routes."""

    async def drain(self, allocation: Allocation, timeout_s: float) -> None:
        """Wait until no node has a request in flight to the replica."""


class ReplicaRunner:
    """Implements `ReconcilerHost`. It only forwards; the state machines decide."""

    def __init__(  # noqa: PLR0913 - one parameter per component
        self,
        context: NodeContext,
        cluster: ClusterServices,
        runtimes: Mapping[RuntimeKind, Runtime],
        builder: WorkloadBuilder,
        traffic: Traffic,
        logs: LogRecorder,
        docker: DockerRuntime | None = None,
        *,
        attached: AttachedRuns,
    ) -> None:
        config, node, clock = context.config, context.identity.node, context.clock
        self._observed = context.observed
        self._record = context.record
        self._cluster = cluster
        self._runtimes = runtimes
        self._docker = docker
        self._builder = builder
        self._traffic = traffic
        self._logs = logs
        self._assignments = AssignmentTracker(node)
        jobs = FinishedJobs(context.environment)
        finished = jobs.load()
        for status in finished.values():
            self._observed.put_status(status)  # final, so the reconciler never reports them again
        self.journal = JobJournal(jobs, cluster.local_node)
        self._clock = clock
        self.health = HealthDriver(clock, None if docker is None else docker.pause_lock)
        self.members = MemberDriver(node, cluster.replica, self._observed)
        self._without_shell: set[AllocationId] = set()
        self._suspended: dict[AllocationId, Permit] = {}
        self.probation = Probation(self._publish_again)
        self.file_search = FileSearch(
            node, lambda: cluster.replica.state, self._observed, self._publish_again, clock.wall
        )
        self.file_keeper: FileKeeper | None = None
        if docker is not None:
            docker.keeper = self.file_keeper = FileKeeper(context, cluster, docker, self._suspend)
        self.early = None if docker is None else EarlyCreation(node, lambda: cluster.replica.state, docker, builder)
        machine = Reconciler(node, config.reconciler, context.rng(), finished)
        self.reconciler = ReconcilerDriver(machine, runtimes, self, clock, config.reconciler, attached.launch)
        self.singletons = make_singletons(
            config, context.identity, context.data_path, cluster.replica, cluster.mesh, clock, self.reassign
        )
        self.isolation = DisconnectMonitor(node, cluster.feed, changed=self.reassign)
        self.ownership = OwnershipCheck(node, cluster.replica, context.data_path / "transfers", changed=self.reassign)
        self.failover = StartGuard(node)
        self.stop_order = StopOrderDriver(node, lambda: cluster.replica.state, self._observed, self.reassign)
        self._node = node
        cluster.changes.on_state.subscribe(self.reassign)
        cluster.removal.evicted.subscribe(self.reassign)
        traffic.addresses_changed.subscribe(self._publish_addresses)

    def perform(self, effect: StartProbes | StopProbes | StatusChanged | StatusDropped | RecordEvent) -> None:
        """Carry out an effect of the reconciler that concerns other components."""
        match effect:
            case StartProbes():
                self._begin_probation(effect)
                (self._start_probes if effect.spec.postgres is None else self._start_member)(effect)
            case StopProbes():
                self.members.stop(effect.allocation)
                self.probation.interrupt(effect.allocation)
                self.health.stop(effect.allocation)
            case StatusChanged():
                self._put_status(effect.status)
                self.singletons.on_status(effect.status)
            case StatusDropped():
                self.probation.forget(effect.allocation)
                self._without_shell.discard(effect.allocation)
                self._observed.drop_status(effect.allocation)
                self._cluster.membership.drop_status(effect.allocation)
                self.journal.add(effect.allocation)
                self._cluster.replica.observed_state_changed()
            case RecordEvent():
                service = None if effect.assignment is None else effect.assignment.spec.id
                message = self._cluster.secrets.credentials.mask_text(service, effect.message)
                self._record.add(_draft(msgspec.structs.replace(effect, message=message), self._cluster.replica.state))
            case _:
                assert_never(effect)

    async def workload(self, assignment: Assignment, *, is_starting: bool = False) -> Workload:
        """Prepare a start. Raises NotAvailableError."""
        if self.early is not None:
            await self.early.wait(assignment.allocation.id)
        return await self._builder.build(assignment, is_starting=is_starting)

    async def drain(self, assignment: Assignment, timeout_s: float) -> None:
        """Prepare a stop."""
        await self._traffic.drain(assignment.allocation, timeout_s)

    async def was_interrupted(self, assignment: Assignment) -> bool:
        """Ask the engine. Only a container can be stopped from outside."""
        if self._docker is None or assignment.spec.runtime is not RuntimeKind.DOCKER:
            return False
        return await self._docker.exits.was_interrupted(assignment.allocation.id)

    async def keep_log(self, kind: RuntimeKind, allocation: AllocationId) -> None:
        """Prepare a removal."""
        await self._logs.keep(kind, allocation)

    async def forget_files(self, allocation: AllocationId) -> None:
        """Clean up after a removal."""
        if self.early is not None:
            self.early.forget(allocation)
        await self._builder.clean_up(allocation)

    def on_runtime_event(self, kind: RuntimeKind, event: RuntimeEvent) -> None:
        """Pass an event of a runtime on to the log archive and the reconciler."""
        self._logs.on_event(kind, event)
        if isinstance(event, RuntimeStateChanged):
            self._cluster.local_node.set_runtime(event.state)
        elif isinstance(event, ProcessKilled) and (
            own := self._cluster.replica.state.allocations.get(event.allocation)
        ):
            self._record.add(_oom_kill_draft(own))
        self.reconciler.post(RuntimeReported(event=event))

    def reassign(self) -> None:
        """Give the reconciler the current assignments and permits."""
        if not self._cluster.changes.is_live:
            return
        state = self._cluster.replica.state
        if self.early is not None:
            self.early.on_state()
        permits = merge_permits(self.singletons.permits(state), self.isolation.permits(state))
        permits = self.failover.restrict(state, self.ownership.fence.restrict(state, permits))
        permits = hold_back_unstored(state, permits, self._cluster.replica.unstored_allocations)
        stops = {name: stop for name, stop in self._suspended.items() if not permits.get(name, NO_PERMIT).is_over}
        if why := self._cluster.removal.eviction:
            stops = dict.fromkeys(state.allocation_table.of_node(self._node), Permit(is_over=True, why=why))
        permits = self.stop_order.restrict(permits, stops)
        changed = self._assignments.changed(state, permits, is_evicted=bool(why))
        if changed is not None:
            self.reconciler.post(changed)
        self._observed.bump()
        self._traffic.publish_routes()

    @asynccontextmanager
    async def leaving(self, limit_s: float) -> AsyncGenerator[None]:
        """Stop dependants before a block in which the node leaves its cluster. If that fails, they start again.

        Afterwards the state has no replicas of this node, and so neither their order nor their names.
        """
        try:
            await self._stop_dependants("its node is leaving the cluster", limit_s)
            yield
        except BaseException:
            self._suspended = {}
            self.reassign()
            raise

    async def stop_for_shutdown(self, limit_s: float) -> None:
        """Leave Docker only the replicas that need no other one here, because it stops all of them at once."""
        await self._stop_dependants(_HOST_SHUTS_DOWN, limit_s)

    async def _stop_dependants(self, why: str, limit_s: float) -> None:
        dependants = local_dependants(self._cluster.replica.state, self._node)
        self._suspend([replica.id for replica in dependants], why)
        with trio.move_on_after(limit_s):
            await self.stop_order.wait_until_ended(dependants)

    def _suspend(self, replicas: Collection[AllocationId], why: str = _HOST_SHUTS_DOWN) -> None:
        self._suspended |= dict.fromkeys(replicas, Permit(must_wait=True, is_suspended=True, why=why))
        self.reassign()

    def _publish_addresses(self) -> None:
        for status in [one for one in self._observed.statuses.values() if one.node == self._node]:
            self._put_status(status)

    def _publish_again(self, allocation: AllocationId) -> None:
        if (status := self._observed.statuses.get(allocation)) is not None:
            self._put_status(status)

    def _container_with_volumes(self, status: AllocationStatus) -> str:
        """Return the short ID of a container whose hostname would have to stay if failover were turned on."""
        record = self._cluster.replica.state.services.get(status.service)
        if self._docker is None or record is None or record.spec.is_job or not local_volumes(record.spec):
            return ""
        return self._docker.neighbours.container_id(status.allocation)[:HOSTNAME_DIGITS]

    def _put_status(self, status: AllocationStatus) -> None:
        has_only_exited = status.ready_since_ms is None and status.exit_code is not None  # too soon to be watched
        is_on_probation = status.allocation in self.probation or (has_only_exited and self._is_new(status.allocation))
        report = self.members.report_of(status.allocation)
        reason = self._cluster.secrets.credentials.mask_text(status.service, status.reason)  # it may quote a command
        status = msgspec.structs.replace(status, reason=reason, is_on_probation=is_on_probation, postgres=report)
        if status.phase in {Phase.RUNNING, Phase.STOPPING}:
            status = msgspec.structs.replace(status, address=self._traffic.address_of(status.allocation))
        if status.allocation in self._without_shell:
            status = msgspec.structs.replace(status, lacks_shell=True)
        status = self._with_own_files(status)
        if container := self._container_with_volumes(status):
            status = msgspec.structs.replace(status, container=container)
        before = self._observed.statuses.get(status.allocation)
        self._cluster.membership.tell_status(status)  # even if it is known here: a job may have ended before a restart
        if not self._observed.put_status(status):
            return
        if is_final(status):
            self.journal.add(status)
        if affects_routes(before, status):
            self._traffic.publish_statuses()
        self._cluster.replica.observed_state_changed()

    def _with_own_files(self, status: AllocationStatus) -> AllocationStatus:
        survey = self.file_search.result_for(status)
        has_immovable_files = bool(survey.stray_files) and not survey.is_movable
        return msgspec.structs.replace(status, stray_files=survey.stray_files, has_immovable_files=has_immovable_files)

    def _is_new(self, allocation: AllocationId) -> bool:
        state = self._cluster.replica.state
        placed = state.allocations.get(allocation)
        record = None if placed is None else state.services.get(placed.service)
        return placed is not None and record is not None and needs_probation(record, placed)

    def _begin_probation(self, effect: StartProbes) -> None:
        if self._is_new(effect.allocation):
            self.probation.begin(effect.allocation, self._runtimes[effect.spec.runtime])
        else:
            self.probation.forget(effect.allocation)

    def _start_member(self, effect: StartProbes) -> None:
        allocation = effect.allocation

        def report(verdict: HealthVerdict, reason: str) -> None:
            self.reconciler.post(HealthChanged(allocation=allocation, verdict=verdict, reason=reason))

        def publish(decision: Decision) -> None:
            readiness.update(decision)
            status = self._observed.statuses.get(allocation)
            if status is not None and status.postgres != self.members.report_of(allocation):
                self._put_status(status)

        readiness = MemberReadiness(lambda: self._start_probes(effect), lambda: self.health.stop(allocation), report)
        self.members.start(allocation, self._runtimes[effect.spec.runtime], publish)

    def _start_probes(self, effect: StartProbes) -> None:
        spec, endpoints = effect.spec, effect.endpoints
        docker = self._docker if spec.runtime is RuntimeKind.DOCKER else None
        needs_image = (spec.healthcheck is not None or spec.has_append_only_file) and spec.runtime is RuntimeKind.DOCKER

        def where() -> tuple[Endpoint, ...]:
            return endpoints

        def select(plain: ServiceSpec, of_image: Healthcheck | None = None) -> ProbeSet:
            state = self._cluster.replica.state
            probes = during_update(on_new_volumes(probes_of(plain, of_image), state, spec), state, spec)
            return with_port_wait(probes, spec, state.services.get(spec.id), self._age_s(effect.allocation))

        async def find_probes() -> ProbeSet:
            plain = await self._cluster.secrets.credentials.reveal(spec)
            if docker is None or not needs_image or (image := await docker.running_image(effect.allocation)) is None:
                return select(plain)

            # This also runs for a container that an earlier daemon has started.
            if spec.has_append_only_file and not await docker.inventory.has_shell(image):
                self._without_shell.add(effect.allocation)
                self._publish_again(effect.allocation)
            return select(plain, (await docker.inventory.with_settings(image)).healthcheck)

        self.health.start(
            effect.allocation,
            find_probes if needs_image or ciphertexts_in((spec,)) else select(spec),
            endpoints=where,
            main_port=spec.main_port,
            exec_=exec_through(self._runtimes[spec.runtime], effect.allocation),
            publish=self._health_changed,
            redactor=lambda: self._builder.secrets.redactor(effect.allocation),
            listeners=None if docker is None else lambda: docker.listeners(effect.allocation),
        )

    def _age_s(self, allocation: AllocationId) -> float:
        status = self._observed.statuses.get(allocation)
        if status is None or status.started_at_ms is None:
            return 0.0
        return max(0.0, (self._clock.wall() - status.started_at_ms) / 1000)

    def _health_changed(self, allocation: AllocationId, transition: HealthTransition) -> None:
        self.reconciler.post(verdict_of(allocation, transition))


def _oom_kill_draft(replica: Allocation) -> EventDraft:
    return EventDraft(
        kind=EventKind.FIGURE_EXCEEDED,
        message=f"{display_name(replica.service)}.{replica.slot + 1}: a child process was OOM-killed",
        severity=Severity.ERROR,
        service=replica.service,
        allocation=replica.id,
        revision=replica.revision,
        figure=OOM_KILL,
        is_out_of_memory=True,
    )


def _draft(effect: RecordEvent, state: ClusterState) -> EventDraft:
    allocation = None if effect.assignment is None else effect.assignment.allocation
    return EventDraft(
        kind=effect.kind,
        message=effect.message,
        severity=effect.severity,
        service=None if allocation is None else allocation.service,
        allocation=None if allocation is None else allocation.id,
        revision=None if allocation is None else allocation.revision,
        exit_code=effect.exit_code,
        subject="" if allocation is None else usual_run_of(state, allocation.service),
        is_out_of_memory=effect.is_out_of_memory,
        reason=effect.reason,
    )
