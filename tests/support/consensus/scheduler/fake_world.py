"""Fake nodes that carry out plans, with failures controlled by the test."""

from dataclasses import dataclass, field
from typing import Any

import msgspec

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable, build_node_table
from consensus.scheduler.placement.colocation import Colocation
from consensus.scheduler.placement.feasible import misplacement
from consensus.scheduler.planner import Plan, Planner, make_plan
from consensus.scheduler.reconciliation.allocation_health import healthy_after_ms, is_healthy
from consensus.scheduler.reconciliation.staged_rollout import desired_new_replicas
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.queries.kept_containers import keepable_replicas
from consensus.state.queries.volume_transfers import switching_volumes
from consensus.state.tables.tracked import TrackedTable
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.nodes.facts import NodeFacts, RuntimeState
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.gpu import GpuFacts
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import RuntimeKind
from orca.model.units import Bytes, MilliCpu, WallMs
from orca.model.volumes.storage import written_volumes
from tests.support.consensus.desired_state import Cluster, CountingIds


def make_node(name: str, *, cpu: int = 4000, memory: int = 2**33, **fields: Any) -> NodeFacts:
    runtimes = fields.pop("runtimes", None) or tuple(RuntimeState(kind=kind, is_available=True) for kind in RuntimeKind)
    return NodeFacts(
        id=NodeId(f"n-{name}"),
        name=name,
        version="1",
        architecture="x86_64",
        cpu_milli=MilliCpu(cpu),
        memory_bytes=Bytes(memory),
        runtimes=runtimes,
        **fields,
    )


def gpus(node: object, *models: str) -> tuple[GpuFacts, ...]:
    """Devices of a node, of 80 GiB where they are A100s and 16 GiB where not."""
    return tuple(
        GpuFacts(
            id=f"GPU-{node}-{at}", model=f"NVIDIA {model}", memory_bytes=Bytes((80 if "A1" in model else 16) * 2**30)
        )
        for at, model in enumerate(models)
    )


@dataclass
class World(Cluster):
    """A cluster with a scheduler; every plan is checked before it is applied."""

    nodes: tuple[NodeFacts, ...] = (make_node("a"), make_node("b"))
    statuses: dict[AllocationId, AllocationStatus] = field(default_factory=dict)
    bad_images: set[str] = field(default_factory=set)
    plan: Plan | None = None
    departed: dict[NodeId, WallMs] = field(default_factory=dict)
    host_responses: dict[NodeId, WallMs] = field(default_factory=dict)
    hosts_up: set[NodeId] = field(default_factory=set)
    runtime_outages: dict[tuple[NodeId, RuntimeKind], WallMs] = field(default_factory=dict)
    stable_since: dict[NodeId, WallMs] = field(default_factory=dict)
    last_facts: dict[NodeId, NodeFacts] = field(default_factory=dict)

    def __post_init__(self) -> None:
        super().__init__()
        self.ids = CountingIds()
        self.planner = Planner()
        self.versions = TrackedTable()
        self._devices: dict[str, GpuFacts] = {}
        self._known: dict[AllocationId, AllocationStatus] = {}

    @property
    def observed(self) -> ObservedState:
        """As a node has them: with a number for each service that grows when a status of it changes."""
        for name in {*self._known, *self.statuses}:
            before, after = self._known.get(name), self.statuses.get(name)
            one = before or after
            if before is not after and one is not None:
                self.versions[one.service] = self.versions.get(one.service, 0) + 1
        self._known = dict(self.statuses)
        return ObservedState(
            nodes={node.id: node for node in self.nodes},
            statuses=self.statuses,
            departed=self.departed,
            host_responses=self.host_responses,
            hosts_up=self.hosts_up,
            status_versions=self.versions,
            runtime_outages=self.runtime_outages,
            stable_since=self.stable_since,
            last_facts=self.last_facts,
        )

    def fleet(self) -> NodeTable:
        """What is reserved where."""
        return build_node_table(self.state, self.observed)

    # -------------------------------------------------------------------- planning

    def think(self) -> bool:
        """Make a plan and apply it; False when there is nothing to do."""
        made = self.ids.made
        self.plan = self.planner.plan(self.state, self.observed, WallMs(self.at_ms), self.ids)
        again = CountingIds()
        again.made = made
        assert make_plan(self.state, self.observed, WallMs(self.at_ms), again) == self.plan, "it remembers what is over"
        assert self.plan.wake_at_ms is None or self.plan.wake_at_ms > self.at_ms, "it would wake without a pause"
        if self.plan.command is None:
            return False
        serving = {service: self.serving(service) for service in self.state.services}
        of_base = {service: self.serving_base(service) for service in self.state.services}
        stops = set(self.plan.command.stops)
        stopped = [self.state.allocations[one] for one in self.plan.command.stops]
        assert all(one.desired is DesiredStatus.RUNNING for one in stopped), "it stops what is stopped"
        outcome = self.apply(self.plan.command)
        assert not outcome.error, outcome
        for service in self.state.services:
            self._check(service, serving[service], stops)
            self._check_stage(service, of_base[service], stops)
        self._check_room()
        return True

    def _check(self, service: ServiceId, serving_before: int, stops: set[AllocationId]) -> None:
        record = self.state.services[service]
        deploy, wanted = record.spec.deploy, record.replicas
        if record.spec.is_global:
            return
        replicas = [one for one in self.copies(service) if any(node.id == one.node for node in self.nodes)]
        replicas = [one for one in replicas if (one.node, record.spec.runtime) not in self.runtime_outages]
        running = [one for one in replicas if one.desired is DesiredStatus.RUNNING]
        new = [one for one in self.placed() if one.service == service]
        stop_first = effective_order(record.spec) is UpdateOrder.STOP_FIRST
        surge = deploy.max_surge or (0 if deploy.max_unavailable else 1)
        is_stateless = not (written_volumes(record.spec) or record.spec.singleton)
        if new and is_stateless and deploy.order is UpdateOrder.START_FIRST and not record.is_staged:
            # The serving revision of a stuck update moves start-first, since only one host's ports would conflict.
            moved = {(one.slot, one.template): one.node for one in new if one.template != record.current.template}
            replicas = [one for one in replicas if moved.get((one.slot, one.template), one.node) == one.node]
            running = [one for one in running if one in replicas]
        if new and stop_first:
            existing = [one for one in replicas if self.phase(one) not in TERMINAL_PHASES]
            assert len(existing) <= wanted, f"{len(existing)} copies exist of {wanted}, and old ones stop first"
        if new and record.is_staged:
            leaving = sum(self._leaves(one) for one in running)
            most = wanted + max(1, surge) + desired_new_replicas(record) + leaving
            assert len(running) <= most, f"{len(running)} copies of {wanted}"
        elif new:
            assert len(running) <= wanted + (0 if stop_first else surge), f"{len(running)} copies of {wanted}"
        staying = [one for one in running if not self._leaves(one)]
        slots = [one.slot for one in staying if one.template == record.current.template]
        well = {one.slot for one in staying if is_healthy(self.statuses.get(one.id), record.spec, WallMs(self.at_ms))}
        is_spare = len(well) < wanted and not stop_first  # the second serves in place of one that does not
        if Colocation(self.state, self.fleet(), {}, self.at_ms).applies_to(record.spec):
            ready = [one for one in staying if is_healthy(self.statuses.get(one.id), record.spec, self.at_ms)]
            is_apart = len({one.node for one in staying}) == len(staying) and not written_volumes(record.spec)
            is_spare |= is_apart and len(ready) <= wanted  # a stand-in, until the one at home is healthy
        assert len(set(slots)) == len(slots) or is_spare, f"two current copies in one slot: {slots}"
        is_frozen = record.rollout.state is RolloutState.FAILED and not record.is_staged
        is_forced = self._was_job(service) or self._is_forced()
        if not is_forced and any(self.state.allocations[one].service == service for one in stops):
            is_restart = bool(keepable_replicas(self.state, record, [one for one in replicas if one.id in stops]))
            unavailable = max(1, deploy.max_unavailable) if stop_first or is_restart else deploy.max_unavailable
            floor = min(serving_before, wanted - unavailable)
            assert self.serving(service) >= floor, f"{self.serving(service)} of {wanted} serve, {floor} is the least"
        if is_frozen and any(one.template == record.current.template for one in new):
            assert all(one.template == record.current.template for one in running), "a failed rollout moved"

    def _check_stage(self, service: ServiceId, base_before: int, stops: set[AllocationId]) -> None:
        """What stands beside a revision that serves costs it nothing."""
        record = self.state.services[service]
        is_forced = self._was_job(service) or self._is_forced()
        if record.is_staged and not is_forced and any(self.state.allocations[one].service == service for one in stops):
            floor = min(base_before, record.replicas)
            assert self.serving_base(service) >= floor, f"{self.serving_base(service)} of the base serve, not {floor}"

    def serving_base(self, service: str = "default/web") -> int:
        """Desired replicas of the previous revision that serve requests."""
        record = self.state.services[ServiceId(service)]
        return sum(
            one.desired is DesiredStatus.RUNNING and one.id in self.statuses and self.statuses[one.id].is_ready
            for one in self.copies(service)
            if record.base is not None and one.template == record.base.template
        )

    def _leaves(self, one: Allocation) -> bool:
        """Whether its node is drained, or does not fit any more."""
        site = next(site for site in self.fleet().sites if site.id == one.node)
        return (
            site.is_draining
            or one.moves_to is not None
            or any(gpu in site.facts.failed_gpus for gpu in one.gpus)
            or bool(misplacement(self.state.services[one.service].spec, site))
        )

    def _is_forced(self) -> bool:
        """Whether the deadline of a drain is over, or a volume switches: replicas stop even without a replacement."""
        if switching_volumes(self.state):
            return True
        drains = [one.drain for one in self.state.nodes.values() if one.drain is not None]
        return any(one.deadline_at_ms is not None and one.deadline_at_ms <= self.at_ms for one in drains)

    def _was_job(self, service: ServiceId) -> bool:
        """Whether its replicas may exit by themselves, and so need not serve."""
        return any(one.spec.is_job for one in self.state.services[service].revisions)

    def _check_room(self) -> None:
        fleet = self.fleet()
        for node in self.nodes:
            usage = fleet.usage(node.id)
            assert usage.cpu_milli <= node.cpu_milli, f"{node.name} has more cpu given than it has"
            assert usage.memory_bytes <= node.memory_bytes, f"{node.name} has more memory given"
        taken: dict[tuple[NodeId, int], AllocationId] = {}
        for one in self.state.allocations.values():
            if self.phase(one) in TERMINAL_PHASES:
                continue
            for port in self.state.spec_of(one).ports:
                if port.host_port is not None:
                    other = taken.setdefault((one.node, port.host_port), one.id)
                    assert other == one.id, f"{one.id} and {other} both publish {port.host_port} on {one.node}"
        self._check_gpus([one for one in self.state.allocations.values() if self.phase(one) not in TERMINAL_PHASES])

    def _check_gpus(self, there: list[Allocation]) -> None:
        """Every replica has its requested resources, and no device is shared."""
        devices = self._devices = self._devices | {gpu.id: gpu for node in self.nodes for gpu in node.gpus}
        failed = {gpu for node in self.nodes for gpu in node.failed_gpus}
        assert not any(failed.intersection(one.gpus) for one in self.placed()), "a replica was placed on a failed GPU"
        held: dict[str, AllocationId] = {}
        for one in there:
            wanted = self.state.spec_of(one).resources.gpu
            assert len(one.gpus) == (0 if wanted is None else wanted.count)
            for gpu in one.gpus:
                assert held.setdefault(gpu, one.id) == one.id, f"{gpu} belongs to {held[gpu]} and {one.id}"
                assert wanted is not None
                assert one.node in self.departed or wanted.fits(devices[gpu])

    def placed(self) -> tuple[Allocation, ...]:
        command = None if self.plan is None else self.plan.command
        return () if command is None else command.placements

    def think_all(self) -> None:
        for _ in range(50):
            if not self.think():
                return
        raise AssertionError("it never stops planning")

    # --------------------------------------------------------------------- the nodes

    def copies(self, service: str = "default/web") -> list[Allocation]:
        return self.state.allocations_of(ServiceId(service))

    def phase(self, one: Allocation) -> Phase | None:
        status = self.statuses.get(one.id)
        return None if status is None else status.phase

    def is_over(self, one: Allocation) -> bool:
        return self.phase(one) in TERMINAL_PHASES

    def serving(self, service: str) -> int:
        """Desired replicas that serve requests."""
        return sum(
            one.desired is DesiredStatus.RUNNING and one.id in self.statuses and self.statuses[one.id].is_ready
            for one in self.copies(service)
        )

    def report(self, one: AllocationId, phase: Phase, **fields: Any) -> None:
        before = self.statuses.get(one)
        allocation = self.state.allocations[one]
        if before is None:
            before = AllocationStatus(
                allocation=one, service=allocation.service, node=allocation.node, revision=allocation.revision
            )
        is_ready = fields.setdefault("is_ready", False)
        if is_ready and not before.is_ready:
            fields.setdefault("ready_since_ms", WallMs(self.at_ms))
        fields.setdefault("since_ms", WallMs(self.at_ms))
        self.statuses[one] = msgspec.structs.replace(before, phase=phase, version=before.version + 1, **fields)

    def make_ready(self, *ids: AllocationId) -> None:
        for one in ids:
            self.report(one, Phase.RUNNING, is_ready=True)

    def is_bad(self, one: Allocation) -> bool:
        image = getattr(self.state.spec_of(one).source, "image", "")
        return image in self.bad_images

    def obey(self) -> bool:
        """Advance every replica by one step; False when nothing is left to do."""
        before = dict(self.statuses)
        for one in list(self.state.allocations.values()):
            phase = self.phase(one)
            if one.desired is DesiredStatus.STOPPED:
                if phase not in TERMINAL_PHASES:
                    self.report(one.id, Phase.STOPPED)
            elif phase in TERMINAL_PHASES:
                continue
            elif self.is_bad(one):
                restarts = 0 if one.id not in self.statuses else self.statuses[one.id].restarts
                if restarts < 6:
                    self.report(one.id, Phase.BACKOFF, restarts=restarts + 1, reason="exit code 1")
            elif self.state.spec_of(one).is_job:
                self.report(one.id, Phase.COMPLETED)
            elif phase is not Phase.RUNNING or not self.statuses[one.id].is_ready:
                self.make_ready(one.id)
        for gone in [one for one in self.statuses if one not in self.state.allocations]:
            del self.statuses[gone]
        return self.statuses != before

    def wait(self) -> bool:
        """Let time pass to when the scheduler wants to look again; False when it does not."""
        if self.plan is None or self.plan.wake_at_ms is None:
            return False
        self.at_ms = max(self.at_ms, self.plan.wake_at_ms)
        return True

    def settle(self) -> None:
        """Nodes obey, time passes, until nothing changes any more."""
        for _ in range(300):
            self.think_all()
            if not self.obey() and not self.wait():
                return
        raise AssertionError("it never comes to rest")

    def mature(self) -> None:
        """Advance the time until ready replicas count as stable."""
        self.at_ms += max((healthy_after_ms(one.spec) for one in self.state.services.values()), default=0)
