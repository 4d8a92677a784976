"""Build API views from desired and observed state. Never blocks."""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

import msgspec

from consensus.scheduler.job_results import completed_elsewhere, status_or_result
from consensus.scheduler.reconciliation.global_services import expected_replicas
from consensus.scheduler.reconciliation.update_order import is_interchangeable
from consensus.scheduler.run_overlap import schedule_of_run
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.backups import describe_restore
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.volumes.locations import describe_losses
from consensus.state.queries.volumes.sharing import split_warnings
from node.app_data.failover.outage_recovery import recovery_advice
from node.core.secrets.credential_masking import masked
from node.core.services.exited_servers import is_exited_server
from node.services.spec_diff import field_changes, secret_changes
from orca.model.deploys.requests import RevisionView
from orca.model.ids import AllocationId, LeaseEpoch, NodeId, ProjectName, ServiceId, service_id, singleton_lease
from orca.model.images.pins import pin_of
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase
from orca.model.services.locks_and_leases import LeaseView
from orca.model.services.views import AllocationView, NodeView, RolloutState, RolloutView, ServiceView
from orca.model.spec.service import ServiceSpec, WasmModule
from orca.model.volumes.storage import image_volume_paths

Statuses = Mapping[AllocationId, AllocationStatus]


def workload_name(spec: ServiceSpec) -> str:
    """Return the display name of the image or module in `spec`."""
    source = spec.source
    if isinstance(source, WasmModule):
        return source.name or source.module[:19]
    return source.image


def lease_view(state: ClusterState, service: ServiceId) -> LeaseView | None:
    """Return the lease of a singleton, or None if it is not held or the service is not a singleton."""
    held = state.leases.get(singleton_lease(service))
    if held is None:
        return None
    name = state.nodes[held.node].name if held.node in state.nodes else str(held.node)
    return LeaseView(allocation=AllocationId(held.holder), node=held.node, fence=held.epoch, node_name=name)


def fence_of(state: ClusterState, allocation: Allocation) -> LeaseEpoch | None:
    """Return the fencing token of the lease that `allocation` holds, if any."""
    held = state.leases.get(singleton_lease(allocation.service)) if state.leases else None
    return held.epoch if held is not None and held.holder == allocation.id else None


def allocation_view(
    allocation: Allocation, spec: ServiceSpec, status: AllocationStatus | None, fence: LeaseEpoch | None = None
) -> AllocationView:
    """Return the view of one replica: its desired state, and its observed status if there is one."""
    decided = AllocationView(
        id=allocation.id,
        service=allocation.service,
        slot=allocation.slot,
        revision=allocation.revision,
        node=allocation.node,
        runtime=spec.runtime,
        desired=allocation.desired,
        phase=Phase.PENDING,
        is_ready=False,
        created_at_ms=allocation.created_at_ms,
        fence=fence,
    )
    if status is None:
        return decided
    return AllocationView(
        id=allocation.id,
        service=allocation.service,
        slot=allocation.slot,
        revision=allocation.revision,
        node=allocation.node,
        runtime=spec.runtime,
        desired=allocation.desired,
        created_at_ms=allocation.created_at_ms,
        phase=status.phase,
        is_ready=status.is_ready and not status.is_unknown,
        is_unknown=status.is_unknown,
        reason=f"{spec.runtime.value} is not available on its node" if status.is_unknown else status.reason,
        restarts=status.restarts,
        exit_code=status.exit_code,
        since_ms=status.since_ms,
        started_at_ms=status.started_at_ms,
        next_start_at_ms=status.next_start_at_ms,
        endpoints=status.endpoints,
        progress=status.progress,
        health=status.health,
        is_displaced=status.is_displaced,
        is_stop_overdue=status.is_stop_overdue,
        has_immovable_files=status.has_immovable_files,
        files_left_in_a_drain=status.stray_files if status.stray_files and is_interchangeable(spec) else (),
        fence=fence,
    )


def service_view(
    state: ClusterState,
    record: ServiceRecord,
    statuses: Statuses,
    blocked: str,
    placed: Iterable[Allocation] | None = None,
    alive: Mapping[NodeId, NodeFacts] | None = None,
) -> ServiceView:
    """Return the view of a service and its replicas.

    Pass its allocations as `placed` if they are already known, to avoid a scan of the whole cluster.
    """
    found = state.allocations_of(record.id) if placed is None else placed
    in_order = sorted(found, key=lambda one: (one.slot, one.revision, one.id))
    replicas = tuple(
        allocation_view(one, state.spec_of(one), status_or_result(record, one, statuses), fence_of(state, one))
        for one in in_order
    )
    spec = record.spec
    rollout = record.rollout
    lost = describe_losses(state, spec)
    blocked = lost or blocked  # only the leader knows other reasons
    wanted = [one for one in replicas if one.desired is DesiredStatus.RUNNING]
    ready, is_job = _readiness(state, record, wanted, completed_elsewhere(record, in_order))
    schedule = schedule_of_run(state, spec)
    view = ServiceView(
        id=record.id,
        project=spec.project,
        name=spec.name,
        runtime=spec.runtime,
        workload=workload_name(spec),
        image_digest=pin_of(spec).digest,
        image_volumes=image_volume_paths(spec),
        revision=record.current.revision,
        replicas=expected_replicas(state, record, in_order, alive or {}),
        ready=ready,
        is_stopped=record.is_stopped,
        is_job=is_job,
        sleeps=record.sleeps,
        earlier_revisions=tuple(one.revision for one in record.revisions[:-1]),
        schedule=spec.schedule,
        restarts=sum(one.restarts for one in wanted),
        routes=masked(spec).routes if any(route.rules for route in spec.routes) else spec.routes,
        rollout=RolloutView(
            revision=rollout.revision,
            state=rollout.state,
            started_at_ms=rollout.started_at_ms,
            message=rollout.message or (blocked if rollout.state is RolloutState.PROGRESSING else ""),
            ended_at_ms=rollout.ended_at_ms,
            is_paused=rollout.is_paused,
            is_way_back=rollout.is_way_back,
            waits_for=rollout.waits_for,
        ),
        updated_at_ms=record.updated_at_ms,
        allocations=replicas,
        blocked=blocked,
        has_lost_data=bool(lost),
        lease=lease_view(state, record.id),
        recovery=recovery_advice(state, record, alive or {}),
        warnings=tuple(split_warnings(state, spec)),
        restore=describe_restore(state, spec.project),
        run_of=None if schedule is None else schedule.id,
        depends_on=tuple(service_id(spec.project, dependency.service) for dependency in spec.depends_on),
    )
    if (group := group_of_service(state, record.id)) is not None and record.replicas:
        return group.with_status(view, in_order, statuses.get, state.nodes if alive is None else alive)
    return view


def _readiness(state: ClusterState, record: ServiceRecord, wanted: list[AllocationView], gone: int) -> tuple[int, bool]:
    """Return the number of ready replicas, and whether it counts as a job. `gone` have completed and were removed."""
    ready = sum(replica.is_ready for replica in wanted)
    if is_exited_server(state, record):
        return ready, False

    completed = sum(replica.phase is Phase.COMPLETED and not replica.is_ready for replica in wanted)
    has_finished = record.spec.restart.may_finish and bool(wanted or gone) and completed == len(wanted)
    if record.spec.is_job or has_finished:
        return gone + ready + completed, True
    return gone + ready, False


def revision_views(record: ServiceRecord) -> tuple[RevisionView, ...]:
    """Return the retained revisions, newest first, each with its changes."""
    views = []
    before = record.revisions[0]
    for one in record.revisions:
        views.append(
            RevisionView(
                revision=one.revision,
                created_at_ms=one.at_ms,
                cause=f"{one.cause}: {one.note}" if one.note else one.cause,
                author=one.actor,
                workload=workload_name(one.spec),
                image_digest=pin_of(one.spec).digest,
                replicas=one.spec.replicas,
                is_current=one is record.current,
                is_rollback=one.is_rollback,
                was_rolled_out=one.release is not None and one.release.completed_at_ms is not None,
                fields=(*field_changes(before.spec, one.spec), *secret_changes(before.secrets, one.secrets)),
            )
        )
        before = one
    return tuple(reversed(views))


def with_pool_reports_of(node: NodeView, projects: Collection[ProjectName]) -> NodeView:
    """Hide the other projects in a node's pool from a reader who is limited to `projects`."""
    pool, replace = node.facts.pool, msgspec.structs.replace
    if not projects:
        return node
    if pool is not None:
        pool = replace(pool, copies={project: report for project, report in pool.copies.items() if project in projects})
    unready = {project: why for project, why in node.facts.unready.items() if project in projects}
    return replace(node, facts=replace(node.facts, pool=pool, unready=unready))


def node_views(
    state: ClusterState, own: NodeView, alive: Mapping[NodeId, NodeFacts], leader: NodeId | None
) -> tuple[NodeView, ...]:
    """Return this node, then the other live nodes sorted by name."""
    placed = Counter(one.node for one in state.allocations.values())
    decided = {record.id: record.availability for record in state.nodes.values()}
    others = [
        NodeView(
            facts=facts,
            is_leader=facts.id == leader,
            allocations=placed[facts.id],
            availability=decided.get(facts.id, NodeAvailability.ACTIVE),
        )
        for facts in sorted(alive.values(), key=lambda facts: (facts.name, facts.id))
        if facts.id != own.facts.id
    ]
    availability = decided.get(own.facts.id, NodeAvailability.ACTIVE)
    return msgspec.structs.replace(own, availability=availability), *others
