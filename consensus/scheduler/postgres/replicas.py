"""Reconcile a replicated database: run one replica for each member, and update the standbys before the primary."""

from msgspec.structs import replace

from consensus.postgres import failover
from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.postgres.health import accepts_writes, reports_of, unreplicated
from consensus.scheduler.context import SchedulingContext, earliest, next_change
from consensus.scheduler.postgres.members import (
    adjust_members,
    belongs_to,
    is_usable,
    leaving_members,
    new_group,
    primary_given_up_at_ms,
    rebuild_times,
)
from consensus.scheduler.reconciliation.allocation_health import is_healthy, is_terminal, next_healthy_at
from consensus.scheduler.reconciliation.dependencies import pending_prerequisite, unmet_dependency
from consensus.scheduler.reconciliation.reconcile import ReconcileResult, reconcile
from consensus.single_copy import may_go_alone
from consensus.state.queries.replicated_data.postgres import lost_members
from consensus.state.queries.replicated_data.postgres_deploy_checks import is_turning_on
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from consensus.state.queries.volume_transfers import active_moves, barred_nodes, file_standbys_of
from consensus.state.queries.volumes.locations import describe_losses
from consensus.state.queries.witnesses import relies_on_witness
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.ids import AllocationId, NodeId
from orca.model.postgres import PostgresRole, PostgresSpec, Priority
from orca.model.replicas.allocation import Allocation, DesiredStatus, Health, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import IdSource


def reconcile_postgres(situation: SchedulingContext, record: ServiceRecord, ids: IdSource) -> ReconcileResult:
    """Return the changes for a service that has a group or needs one."""
    group = situation.state.postgres.get(record.id)
    if not record.replicas:
        need = reconcile(situation, record)
        is_suspected = group is not None and group.phase is GroupPhase.SERVING and group.since_ms is not None
        return replace(need, group=replace(group, since_ms=None)) if group and is_suspected else need
    if group is None:
        return _begin(situation, record, ids)
    if (target := _target(record, group)) is None:
        return ReconcileResult(blocked="its replicated database has no primary; deploy it with `postgres` first")
    return _Members(situation, record, group, target).reconcile()


def _begin(situation: SchedulingContext, record: ServiceRecord, ids: IdSource) -> ReconcileResult:
    """A server that runs without replication is left alone until there is a node for a standby."""
    state, spec = situation.state, record.spec
    if wait := pending_prerequisite(record) or unmet_dependency(situation, record):
        return ReconcileResult(blocked=wait.reason, awaits=wait.service)
    group = new_group(situation, spec, ids)
    if group is None:
        bounds = situation.colocation.bounds(spec, 0)
        why = "see `orca why`" if bounds is None else f"each is down or {bounds.reason}"
        return ReconcileResult(blocked=describe_losses(state, spec) or f"no node can run the primary: {why}")
    if file_standbys_of(state, group.volumes) or active_moves(state, group.volumes):
        return ReconcileResult(blocked=f"volume {group.volumes[0]} has a file standby or is being moved")
    is_running = any(one.desired is DesiredStatus.RUNNING for one in situation.allocations[record.id])
    if is_running and len(group.members) == 1 and not _prefers_availability(spec):
        return ReconcileResult(blocked='no other node can run a standby; add one, or set prefer = "availability"')
    group = replace(failover.in_quorum(group, state.epoch), lost_versions=(0, 0), is_asynchronous=is_turning_on(record))
    return ReconcileResult(group=group)


def _target(record: ServiceRecord, group: PostgresGroup) -> RevisionRecord | None:
    """Return the revision to run. After a failed update that is the last good one, so that no standby stays broken."""
    is_held = record.rollout.state is RolloutState.FAILED or record.rollout.waits_for is not None
    candidates = (*([record.base] if is_held and record.base is not None else ()), *reversed(record.revisions))
    return next((one for one in candidates if belongs_to(one.spec, group)), None)


def _prefers_availability(spec: ServiceSpec) -> bool:
    return spec.postgres is not None and spec.postgres.prefer is Priority.AVAILABILITY


class _Members:
    """The members of a group and their replicas at one moment."""

    def __init__(
        self, situation: SchedulingContext, record: ServiceRecord, group: PostgresGroup, target: RevisionRecord
    ) -> None:
        self._situation, self._record, self._group, self._target = situation, record, group, target
        self._spec = spec = replace(target.spec, replicas=1)
        self._placed = situation.allocations[record.id]
        self._status = situation.statuses.get
        self._reports = reports_of(group, self._placed, self._status, situation.places.sites)
        self._lost = lost_members(situation.state, group)
        self._leaving = leaving_members(situation, spec, group, self._reports)
        self._streaming = set(failover.streaming_members(group, self._reports).values())
        self._is_serving = failover.primary_report(group, self._reports) is not None
        self._replicas = {
            one.node: one
            for one in self._placed
            if one.desired is DesiredStatus.RUNNING and group.members.get(one.node) == one.slot
            if belongs_to(situation.state.spec_of(one), group) and not is_terminal(self._status(one.id))
        }
        self._resting = set(filter(self._may_rest, self._leaving))
        self._active = [one for one in group.members if is_usable(situation, one)]
        self._active = [one for one in self._active if one not in self._lost | self._resting]
        self._outdated = [
            one for one in self._active if one in self._replicas and self._replicas[one].template != target.template
        ]
        self._healthy = set(filter(self._is_healthy, self._active))

    def reconcile(self) -> ReconcileResult:
        """Change either the group or its replicas, so that each decision sees the result of the last."""
        situation, record, group = self._situation, self._record, self._next_group()
        is_current, is_steady = self._target is record.current, group == self._group
        slots, stops = (self._vacant_slots(), self._stops()) if is_steady else ((), ())
        healthy = len(self._healthy.difference(self._outdated)) if is_current else 0
        is_writable = accepts_writes(group, self._reports)
        is_safe = failover.can_fail_over(group, self._reports) or not self._streaming
        deadlines = [primary_given_up_at_ms(situation, group)]
        if group.stalled_since_ms is not None:
            deadlines.append(WallMs(group.stalled_since_ms + failover.STALL_MS))
        deadlines += (at_ms for _, at_ms in rebuild_times(situation, self._spec, group, self._reports))
        upcoming = [at_ms for at_ms in deadlines if at_ms is not None and at_ms > situation.now_ms]
        is_stuck = not (is_writable or slots) and self._is_started()
        return ReconcileResult(
            group=None if is_steady else group,
            slots=slots if is_current else (),
            base=None if is_current else self._target,
            base_slots=() if is_current else slots,
            stops=stops,
            forgets=tuple(
                one.id for one in self._placed if one.desired is DesiredStatus.STOPPED and self._has_ended(one)
            ),
            healthy=healthy,
            is_settled=is_steady and is_writable and is_safe and healthy == len(self._active),
            blocked=describe_problem(situation.state, record.id, self._reports) if is_stuck else "",
            matures_at_ms=next_healthy_at(situation, record, list(self._replicas.values()), self._spec),
            changes_at_ms=earliest(
                failover.wake_at_ms(group, situation.now_ms), next_change(situation, record), *upcoming
            ),
        )

    def _next_group(self) -> PostgresGroup:
        situation, group = self._situation, self._group
        if (recovered := failover.in_quorum(group, situation.state.epoch)) != group:
            return recovered
        if copied := [node for node, one in self._reports.items() if one.copy and node not in group.seeded]:
            return replace(group, seeded=(*group.seeded, *copied))
        primary = self._replicas.get(group.primary)
        is_lost = group.primary in self._lost or bool(primary and situation.places.is_lost(self._record, primary))
        has_witness = relies_on_witness(situation.state)
        goes_alone = may_go_alone(self._spec.postgres or PostgresSpec(), group.alone_since_ms, has_witness=has_witness)
        evidence = failover.Evidence(
            reports=self._reports,
            now_ms=situation.now_ms,
            is_primary_lost=is_lost,
            primary_given_up_at_ms=primary_given_up_at_ms(situation, group),
            leaving=self._leaving,
            prefers_availability=goes_alone or self._is_seeding(),
            has_witness=has_witness,
            are_standbys_usable=all(is_usable(situation, node) for node in group.guarantors.values()),
        )
        if (advanced := failover.advance(group, evidence)) != group:
            return advanced
        if failover.is_restarting(group):
            return replace(group, successor=None) if self._has_restarted() else group
        if self._is_update_due() and group.successor is None and unreplicated(group, self._reports):
            return replace(group, successor=group.primary)
        if self._is_serving and failover.can_fail_over(group, self._reports) and (successor := self._successor()):
            return failover.step_down(group, successor, situation.now_ms)
        if self._is_serving and group.successor is not None and not self._may_become_fit(group.successor):
            return replace(group, successor=None)  # a request must not take effect long after it was made
        return adjust_members(situation, self._spec, group, self._reports)

    def _is_seeding(self) -> bool:
        """A server that ran alone goes on doing so until it has its first standby."""
        return self._group.is_asynchronous and is_turning_on(self._record)

    def _is_update_due(self) -> bool:
        primary = self._group.primary
        return self._outdated == [primary] and primary not in self._leaving and self._may_update()

    def _has_restarted(self) -> bool:
        """Return whether a restart in place is over, for better or worse."""
        primary = self._group.primary
        if primary not in self._active:
            return True
        is_replaced = primary in self._replicas and primary not in self._outdated
        return is_replaced and (self._is_serving or self._is_broken(primary))

    def _successor(self) -> NodeId | None:
        group, unfit = self._group, self._leaving | failover.faulty_members(self._reports)
        fit = [one for one in group.synchronous.values() if one in self._healthy and one not in unfit]
        if group.successor in fit:
            return group.successor
        is_due = group.primary in self._leaving or self._is_update_due()
        return min(fit, key=lambda one: (one in self._outdated, group.members[one])) if fit and is_due else None

    def _may_become_fit(self, node: NodeId) -> bool:
        """A standby streams a moment before it passes its health check."""
        return (
            node in self._streaming - self._leaving - failover.faulty_members(self._reports)
            and node in self._reports.keys() & self._replicas
            and not self._is_broken(node)
        )

    def _stops(self) -> tuple[AllocationId, ...]:
        ending = self._resting.union(filter(self._is_broken, self._outdated))
        if failover.is_restarting(self._group):
            ending.update({self._group.primary}.intersection(self._outdated))
        elif self._may_update() and not ending.intersection(self._replicas):
            standbys = [one for one in self._outdated if one != self._group.primary]
            unfit = self._leaving | failover.faulty_members(self._reports)
            has_successor = bool(self._healthy - unfit - {self._group.primary})
            ending.update(standbys[:1] or ([] if has_successor else self._outdated))
        kept = {one.id for node, one in self._replicas.items() if node not in ending}
        return tuple(one.id for one in self._placed if one.desired is DesiredStatus.RUNNING and one.id not in kept)

    def _vacant_slots(self) -> tuple[int, ...]:
        occupied = {one.node for one in self._placed if not self._has_ended(one)}
        occupied.update(node for one in self._group.volumes for node in barred_nodes(self._situation.state, one))
        return tuple(self._group.members[one] for one in self._active if one not in occupied)

    def _may_update(self) -> bool:
        """A working server is taken down only while all others work.

        On the way back to a revision that has worked, a broken member does not count: the primary may be its problem.
        """
        record = self._record
        proven = None if record.rollout.base is None else record.find(record.rollout.base)
        is_way_back = proven is not None and proven.template == self._target.template
        excused = [one for one in self._replicas if is_way_back and self._is_broken(one)]
        is_whole = self._healthy.union(excused).issuperset(self._active) and self._is_serving
        fit = self._streaming - self._leaving - failover.faulty_members(self._reports)
        is_counted = fit <= set(self._group.synchronous.values())
        return is_whole and is_counted and not record.rollout.is_paused

    def _may_rest(self, node: NodeId) -> bool:
        """A member that is to go stops once others protect the data. It starts again if they no longer do."""
        group = self._group
        if node == group.primary or node in group.guarantors.values():
            return False
        return bool(self._streaming - self._leaving) if self._is_serving else node not in self._replicas

    def _is_healthy(self, node: NodeId) -> bool:
        replica, now_ms = self._replicas.get(node), self._situation.now_ms
        has_role = self._is_serving if node == self._group.primary else node in self._streaming
        return replica is not None and has_role and is_healthy(self._status(replica.id), self._spec, now_ms)

    def _is_broken(self, node: NodeId) -> bool:
        """Return whether replacing a replica at once costs nothing, because it is known not to work."""
        status, report = self._status(self._replicas[node].id), self._reports.get(node)
        if status is None or status.phase is Phase.PENDING or status.is_ready:
            return False
        if status.phase is not Phase.RUNNING or (report is not None and report.problem):
            return True
        responds = report is not None and report.role in {PostgresRole.PRIMARY, PostgresRole.STANDBY}
        return responds and status.health is not Health.STARTING and bool(status.reason)

    def _is_started(self) -> bool:
        return self._record.rollout.state is not RolloutState.PROGRESSING or self._reports.keys() >= set(self._active)

    def _has_ended(self, replica: Allocation) -> bool:
        return is_terminal(self._status(replica.id))
