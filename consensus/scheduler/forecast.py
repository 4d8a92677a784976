"""Predict where replicas go after a deploy, a drain or a loss, by running the planner on a copy of the state.

Time stands still, and every node does at once what a plan says. So the prediction has the scheduler's own rules and
order, including the capacity that an update needs while old and new replicas overlap.
"""

import copy
import itertools
from collections import Counter
from collections.abc import Iterable, Mapping, Set
from typing import Final

from msgspec.structs import asdict, replace

from consensus.failover.reports import is_electable, reports_of
from consensus.scheduler.context import SchedulingContext, build_context
from consensus.scheduler.failover.owner_health import TAKEOVER_AFTER_MS
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.planner import Planner, placement_blocker
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import CommitPlan, DrainNode, PutServices
from consensus.state.handlers.deploys.revisions import add_revision, next_revision
from consensus.state.handlers.nodes import apply_node
from consensus.state.handlers.plans import apply_plan
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.services.host_ties import choose_home
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from consensus.state.tables.tracked import TrackedTable
from orca.model.deploys.plans import PlacementPreview
from orca.model.failover.reports import ChangeReport, CopyReport, PoolReport, SnapshotId
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, display_name, split_service_id
from orca.model.nodes.facts import NodeFacts
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.units import WallMs

_STEPS_MAX: Final = 20
"""A rollout of more replicas than this is replayed in batches."""
_PLANS_MAX: Final = 2000
_LONG_AGO: Final = WallMs(-(2**62))


def copy_inputs(state: ClusterState, observed: ObservedState) -> tuple[ClusterState, ObservedState]:
    """Copy the scheduler's inputs for another thread. The immutable records are shared."""
    tables = {name: copy.copy(value) for name, value in asdict(observed).items()}
    return ClusterState(**asdict(state.freeze())), ObservedState(**tables)


def projects_on(state: ClusterState, node: NodeId) -> set[ProjectName]:
    """Return the projects that have a replica or a standby on `node`."""
    projects = {split_service_id(replica.service)[0] for replica in state.allocation_table.of_node(node).values()}
    return projects.union(name for name, group in state.failover.items() if node in group.members)


class Forecast:
    """Copies its inputs, so that it can run in another thread. `blocked` is that of the last plan.

    After a loss, only the `affected` projects are planned, so that trying every node of a large cluster stays cheap.
    """

    def __init__(self, state: ClusterState, observed: ObservedState, now_ms: WallMs) -> None:
        self.state, copied = copy_inputs(state, observed)
        self.planner = Planner()
        self._versions = TrackedTable[ServiceId, int]()
        self._observed = replace(copied, status_versions=self._versions)
        self._now_ms = now_ms
        self._numbers = itertools.count()
        self._existing = frozenset(state.allocations)
        self._groups = dict(state.failover)
        self.blocked: Mapping[ServiceId, str] = {}
        self.evicted: set[AllocationId] = set()
        self.affected: set[ProjectName] = set()
        self._expected: dict[ServiceId, int] = {}
        self._winner: int | None = None
        self._victims: dict[tuple[ServiceId, NodeId], list[str]] = {}

    def fresh(self) -> str:
        """Return an allocation ID. The inputs may come from another forecast, whose IDs are taken."""
        names = (f"planned-{number:08}" for number in self._numbers)
        return next(name for name in names if name not in self._observed.statuses)

    def deploy(self, command: PutServices, removed: Iterable[ServiceId]) -> None:
        """Roll out the entries of `command`, with their templates as given, to the end."""
        state = self.state
        for service in removed:
            for one in state.allocations_of(service):
                del state.allocations[one.id]
            del state.services[service]
        for entry in command.entries:
            spec, before = entry.spec, state.services.get(entry.spec.id)
            batch = max(spec.deploy.max_unavailable, spec.replicas // 4 if spec.replicas > _STEPS_MAX else 0)
            settings = replace(spec.deploy, max_unavailable=batch, min_healthy_time_s=0.0, auto_rollback=False)
            revision = next_revision(state, replace(spec, deploy=settings), entry.template, "", command, secrets={})
            add_revision(state, revision, is_promoted=True)
            choose_home(state, spec.id, None if before is None else before.spec, command.node)
        self._settle()
        for entry in command.entries:  # a dependency that is not met says nothing about placement
            record = state.services[entry.spec.id]
            current = replace(record.current, spec=replace(record.spec, depends_on=()))
            state.services[record.id] = replace(record, revisions=(*record.revisions[:-1], current))
        self._settle()

    def drain(self, command: DrainNode) -> None:
        """Move the replicas that can leave the node without waiting for a job or for the move of a volume."""
        apply_node(self.state, self.state.revision, command)
        self._settle()

    def lose(self, nodes: Set[NodeId], winner: int | None = None, only: set[ProjectName] | None = None) -> None:
        """Reschedule as if `nodes` failed for good, and every node that is down already stayed so.

        In each election, the guarantor with the index `winner` has the newest data. By default all have the same.
        With `only`, the other projects stay as they are.
        """
        observed = self._observed
        self._winner = winner
        for record in self.state.services.values():
            replicas = self.active(record.id)
            wanted = record.replicas
            if record.spec.is_global:  # it gets no replacements, but should still run somewhere
                wanted = max(1, sum(replica.node not in nodes for replica in replicas))
            self._expected[record.id] = min(wanted, len(replicas))
            if len(replicas) < record.replicas and not record.results:  # it would take room that becomes free
                self.affected.add(record.spec.project)

        for node in sorted(observed.nodes.keys() & nodes):
            observed.last_facts[node] = observed.nodes.pop(node)
        for removed in self.state.revoked:  # gossip may lag, and a plan that used one would be rejected
            observed.nodes.pop(removed, None)
        observed.host_responses.clear()
        observed.hosts_up.clear()
        for gone in sorted(self.state.nodes.keys() - observed.nodes.keys()):
            observed.departed[gone] = _LONG_AGO
            self.affected |= projects_on(self.state, gone)
        if only is not None:
            self.affected &= only

        # Replicas without data are replaced before a standby takes over, and may use up the room that it needs.
        if any(group.owner in nodes for group in self.state.failover.values()):
            observed.departed.update(dict.fromkeys(sorted(nodes), WallMs(self._now_ms - TAKEOVER_AFTER_MS + 1)))
            self._settle(self.affected)
            observed.departed.update(dict.fromkeys(sorted(nodes), _LONG_AGO))
        self._settle(self.affected)

    def active(self, service: ServiceId) -> list[Allocation]:
        """Return the replicas of any revision that are on live nodes, and have not ended."""
        found = []
        for replica in self.state.allocations_of(service):
            # A job that the forecast has placed is reported as completed, but stands for one that runs.
            status = self._observed.statuses.get(replica.id) if replica.id in self._existing else None
            has_ended = status is not None and status.phase in TERMINAL_PHASES
            if replica.desired is DesiredStatus.RUNNING and replica.node in self._observed.nodes and not has_ended:
                found.append(replica)
        return found

    def missing(self, record: ServiceRecord) -> int:
        """Return how many fewer replicas a service has than before `lose`."""
        return max(0, self._expected[record.id] - len(self.active(record.id)))

    def situation(self) -> SchedulingContext:
        """Return the scheduler's view of the predicted cluster."""
        return build_context(self.state, self._observed, self._now_ms, self._now_ms)

    def replicas(self, service: ServiceId) -> list[Allocation]:
        """Return the replicas of the latest revision on live nodes."""
        template = self.state.services[service].current.template
        wanted = (one for one in self.state.allocations_of(service) if one.desired is DesiredStatus.RUNNING)
        return [one for one in wanted if one.template == template and one.node in self._observed.nodes]

    def placements(self, service: ServiceId) -> tuple[PlacementPreview, ...]:
        """Return the nodes of a service's new replicas, and why any cannot be placed."""
        if (group := group_of_service(self.state, service)) is not None:  # its rollout depends on the members' reports
            nodes = [self._observed.nodes[one] for one in sorted(group.members) if one in self._observed.nodes]
            return tuple(PlacementPreview(node=one.id, copies=1, node_name=one.name) for one in nodes)
        record, replicas, found = self.state.services[service], self.replicas(service), []
        for node, count in sorted(Counter(one.node for one in replicas if one.id not in self._existing).items()):
            victims, name = self._victims.get((service, node)), self._observed.nodes[node].name
            reason = f"preempting {', '.join(victims)}" if victims else ""
            found.append(PlacementPreview(node=node, copies=count, reason=reason, node_name=name))
        reason = self.blocked.get(service, "")
        if record.spec.is_global and not replicas and not reason:
            reason = placement_blocker(record.spec, self.planner.fleet).reason
        if reason:
            found.append(PlacementPreview(node=None, copies=max(1, record.replicas - len(replicas)), reason=reason))
        return tuple(found)

    def _settle(self, only: set[ProjectName] | None = None) -> None:
        for one in self.state.allocations.values():
            if one.desired is DesiredStatus.STOPPED:
                self._report(one, Phase.STOPPED)
        for forgotten in self._observed.statuses.keys() - self.state.allocations.keys():
            del self._observed.statuses[forgotten]

        nodes = self._observed.nodes
        followed: dict[ProjectName, FailoverGroup] = {}
        for _ in range(_PLANS_MAX):
            for name, group in self.state.failover.items():
                if (only is None or name in only) and followed.get(name) is not group:
                    followed[name] = group
                    nodes.update(follow_group(group, self._groups.get(name), nodes, self._winner))
            plan = self.planner.plan(self.state, self._observed, self._now_ms, self, only=only)
            self.blocked = plan.blocked
            if plan.command is None:
                return
            apply_plan(self.state, self.state.revision, plan.command)
            self._carry_out(plan.command)

    def _carry_out(self, plan: CommitPlan) -> None:
        allocations = self.state.allocations
        for eviction in plan.evictions:
            one = allocations[eviction.allocation]
            self.evicted.add(one.id)
            self.affected.add(split_service_id(one.service)[0])
            name = f"{display_name(one.service)}.{one.slot + 1}"
            self._victims.setdefault((eviction.service, one.node), []).append(name)
        for stopped in (*plan.stops, *(one.allocation for one in plan.evictions)):
            if stopped in allocations:  # a takeover also forgets the replicas that it stops
                self._report(allocations[stopped], Phase.STOPPED)
        for forgotten in plan.forgets:
            self._observed.statuses.pop(forgotten, None)
        for one in plan.placements:
            self._report(one, Phase.COMPLETED if self.state.spec_of(one).is_job else Phase.RUNNING)

    def _report(self, one: Allocation, phase: Phase) -> None:
        self._versions[one.service] = self._versions.changes + 1
        self._observed.statuses[one.id] = AllocationStatus(
            allocation=one.id,
            service=one.service,
            node=one.node,
            revision=one.revision,
            phase=phase,
            is_ready=phase is Phase.RUNNING,
            ready_since_ms=WallMs(0),
        )


def follow_group(
    group: FailoverGroup, before: FailoverGroup | None, alive: Mapping[NodeId, NodeFacts], winner: int | None = None
) -> dict[NodeId, NodeFacts]:
    """Return the facts of the members once they have acted on `group`, which was `before` when the forecast began.

    A new member has its data at once. An earlier one keeps its faults, and stays silent if it has reported nothing.
    """
    known = () if before is None or before.id != group.id else before.members
    fresh = CopyReport(group=group.id, mount="forecast", has_data=True)
    reports = {node: fresh for node in group.members if node in alive and node not in known}
    reports |= reports_of(group, alive)
    following = tuple(node for node in group.standbys if is_electable(reports.get(node)))
    newest = group.guarantors[winner % len(group.guarantors)] if winner is not None and group.guarantors else None

    found = {}
    for node, report in reports.items():
        pool = alive[node].pool or PoolReport()
        can_win = group.phase is FailoverPhase.ELECTING and is_electable(report)
        final = SnapshotId(group.epoch, 2 if node == newest and not group.is_switching_over else 1)
        updated = replace(report, version=group.version, final=final if can_win else None)
        if node == group.owner:
            updated = _as_owner(group, updated, following, pool.problem)
        found[node] = replace(alive[node], pool=replace(pool, copies={**pool.copies, group.project: updated}))
    return found


def _as_owner(group: FailoverGroup, report: CopyReport, standbys: tuple[NodeId, ...], failure: str) -> CopyReport:
    following, change = tuple(node for node in standbys if node not in report.failures), group.change
    return replace(
        report,
        following=following,
        is_confirmed=any(node in following for node in group.synchronous),
        has_stepped_down=group.phase is FailoverPhase.STEPPING_DOWN,
        change=change and ChangeReport(change=change.id, is_switched=change.is_switching, failure=failure),
    )
