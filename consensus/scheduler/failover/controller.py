"""Plan the next change to each project that fails over, by the rules of `consensus.failover`.

The ordinary reconciliation places the replicas: `volumes` keeps those that mount a pooled volume on its owner, where
they wait while the volume is closed.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from consensus.failover.kept_history import toward_settings
from consensus.failover.ownership import (
    Evidence,
    advance,
    in_quorum,
    is_pausing,
    wake_at_ms,
    working_owner,
)
from consensus.failover.reports import Reports, can_fail_over, following_standbys, reports_of
from consensus.failover.volume_changes import advance_change, may_begin_change
from consensus.scheduler.context import SchedulingContext, earliest
from consensus.scheduler.failover.capacity import shortages
from consensus.scheduler.failover.hostnames import new_hostnames
from consensus.scheduler.failover.likeness import second_choices
from consensus.scheduler.failover.members import (
    adjust_members,
    first_owner,
    leaving_members,
    ownership_obstacle,
    rebuild_times,
)
from consensus.scheduler.failover.owner_health import OwnerHealth
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from consensus.scheduler.reconciliation.allocation_health import has_finished, is_terminal
from consensus.state.commands import CommitPlan
from consensus.state.queries.backups import cluster_restore_hold, running_restore
from consensus.state.queries.restores.returning_volumes import earlier_specs, may_return_to_pool, returning_volume
from consensus.state.queries.updates.status import is_shut
from consensus.state.queries.volume_transfers import barred_nodes
from consensus.state.queries.volumes.groups import allocations_using
from consensus.state.queries.witnesses import relies_on_witness
from consensus.state.records.failover import FailoverGroup, FailoverPhase, VolumeChange
from consensus.state.records.restores import ProjectRestore
from orca.model.failover.reports import CopyFault
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.replicas.replication import replicates_itself
from orca.model.units import WallMs, is_in_future
from orca.timing.clock_rng_ids import IdSource


class FailoverPlan(NamedTuple):
    """A plan that only changes groups and hostnames, on which placements depend; or else when to look again."""

    command: CommitPlan | None
    wake_at_ms: WallMs | None


def plan_failover(situation: SchedulingContext, ids: IdSource, only: Collection[str] | None = None) -> FailoverPlan:
    """Return the next step of all groups, or `only` of those named."""
    state, now_ms = situation.state, situation.now_ms
    groups: dict[ProjectName, FailoverGroup | None] = {}
    stops: list[AllocationId] = []
    forgets: list[AllocationId] = []
    wakes: list[WallMs | None] = []
    hostnames: dict[ServiceId, tuple[str, ...]] = {}
    for name, project in failover_projects(state, only).items():
        hostnames.update(new_hostnames(situation, project))
        before = state.failover.get(name)
        if before is None:
            after = _new_group(situation, name, project, ids)
        else:
            evidence = gather_evidence(situation, project, before)
            if before.phase is FailoverPhase.ELECTING:
                # The projects of a lost host are elected in one pass, so those that it has just moved count too.
                owners = Counter(group.owner for group in (state.failover | groups).values() if group is not None)
                evidence = replace(evidence, owned_projects=dict(owners))
            after = _step(situation, project, before, evidence, ids)
            health = OwnerHealth(situation, project, before, evidence.reports)
            wakes += [wake_at_ms(before, now_ms), health.lost_at_ms(), health.trial_ends_at_ms()]
            wakes += [before.less_history_at_ms, None if before.deletion is None else before.deletion.until_ms]
            if before.deletion is not None and situation.observed.clock_jump_ms:
                wakes.append(WallMs(now_ms + 60_000))  # nothing announces the end of the doubt
            wakes += [at_ms for _, at_ms in rebuild_times(situation, before, evidence.reports)]
        if after != before:
            groups[name] = after
            stops += [] if after is None else _stops(situation, before, after)
            forgets += [] if after is None or before is None else _forgets(situation, before, after)
    command = CommitPlan(
        base=state.revision,
        at_ms=now_ms,
        stops=tuple(stops),
        forgets=tuple(forgets),
        failover=groups,
        hostnames=hostnames,
    )
    next_wake_ms = earliest(*(at for at in wakes if at is not None and at > now_ms))
    return FailoverPlan(command if groups or hostnames else None, next_wake_ms)


def gather_evidence(situation: SchedulingContext, project: FailoverProject, group: FailoverGroup) -> Evidence:
    """Return what is known about a group's members."""
    state, places = situation.state, situation.places
    reports = reports_of(group, {node: places.sites[node].facts for node in group.members if node in places.sites})
    health = OwnerHealth(situation, project, group, reports)
    lost_at_ms = health.lost_at_ms()
    is_lost = lost_at_ms is not None and situation.now_ms >= lost_at_ms
    volumes = group.volume_ids if group.change is None else group.change.volume_ids
    leaving = leaving_members(situation, project, group, reports)
    out_of_order = frozenset(node for node in group.standbys if not health.could_serve(node))
    return Evidence(
        reports=reports,
        now_ms=situation.now_ms,
        owner_name=state.nodes[group.owner].name if group.owner in state.nodes else "a removed node",
        owner_failed_at_ms=places.away.get(group.owner, lost_at_ms) if is_lost else None,
        leaving=leaving,
        lacking_room=out_of_order | _poor_owners(situation, project, group, reports, leaving | out_of_order),
        could_move=health.could_move(),
        is_about_to_move=lost_at_ms is not None and can_fail_over(group, reports),
        has_witness=relies_on_witness(state),
        is_being_updated=is_shut(state, group.project),
        may_stop=not any(_is_running_job(situation, one) for one in _unfinished(situation, group.owner, volumes)),
    )


def _poor_owners(
    situation: SchedulingContext,
    project: FailoverProject,
    group: FailoverGroup,
    reports: Reports,
    leaving: frozenset[NodeId],
) -> frozenset[NodeId]:
    """Return the members that lack the room for the services, or are less like the owner than one that has it."""
    if not group.holds_responses:
        return frozenset()
    lacking = frozenset(shortages(situation, project, group, group.members))
    sound = {node for node, report in reports.items() if report.fault is CopyFault.NONE}
    suitable = sound.intersection((group.owner, *group.synchronous)) - lacking - leaving
    return lacking | second_choices(situation, project, group, sorted(suitable))


def _new_group(
    situation: SchedulingContext, name: ProjectName, project: FailoverProject, ids: IdSource
) -> FailoverGroup | None:
    if project.settings is None or (owner := first_owner(situation, project)) is None:
        return None
    if _goes_without_pool(situation, project.settings, owner):
        return None
    group = FailoverGroup(id=_fresh(ids), project=name, settings=project.settings, members=(owner,), owner=owner)
    group = _begin_change(situation, project, in_quorum(group, situation.state.epoch, situation.now_ms), ids)
    return None if group.change is None else group


def _goes_without_pool(situation: SchedulingContext, settings: FailoverSpec, node: NodeId) -> bool:
    """Return whether a project runs on plain volumes because `node` can have no pool. One that fails over waits."""
    if settings.fails_over:
        return False
    site = situation.places.sites.get(node)
    return site is not None and site.facts.pool is not None and bool(site.facts.pool.problem)


def _step(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, evidence: Evidence, ids: IdSource
) -> FailoverGroup | None:
    if (recovered := in_quorum(group, situation.state.epoch, situation.now_ms)) != group:
        return recovered
    if _is_over(situation, project, group, evidence):
        return None

    # If it is this clock that is behind, the dates of the deletion are right.
    deletion = group.deletion
    if deletion and is_in_future(deletion.recorded_at_ms, situation.now_ms) and not situation.observed.clock_jump_ms:
        until_ms = WallMs(situation.now_ms + deletion.until_ms - deletion.recorded_at_ms)
        return group.revised(deletion=replace(deletion, recorded_at_ms=situation.now_ms, until_ms=until_ms))

    # Otherwise the next plain removal of the project would take its volumes out of the pool too.
    if group.is_emptying and (project.specs or not group.claimed_ids):
        return replace(group, is_emptying=False)
    if project.settings is not None:
        changed = toward_settings(group, project.settings, _earliest_ms(situation))
        if changed != group:
            return changed
    if (judged := OwnerHealth(situation, project, group, evidence.reports).with_stall()) != group:
        return judged
    return _step_ownership(situation, project, group, evidence, ids)


def _earliest_ms(situation: SchedulingContext) -> WallMs:
    """Return the time without a recent jump ahead. Snapshots expire by that."""
    return WallMs(situation.now_ms - max(0, situation.observed.clock_jump_ms))


def _step_ownership(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, evidence: Evidence, ids: IdSource
) -> FailoverGroup:
    """Return the group after the next change of its volumes, its owner or its members."""
    change = group.change if group.phase is FailoverPhase.SERVING else None
    if change is not None and (changed := advance_change(group, change, evidence)) != group:
        return changed
    if (advanced := advance(group, evidence)) != group:
        return advanced
    if group.phase is not FailoverPhase.SERVING or working_owner(group, evidence) is None:
        return group
    may_switch = group.successor is None and not is_pausing(group, situation.now_ms)
    if may_switch and (successor := project.standby_with_data(group)) is not None:
        return replace(group, successor=successor)
    if may_begin_change(group, situation.now_ms):
        can_confirm = group.is_asynchronous or bool(following_standbys(group, evidence.reports))
        if (begun := _begin_change(situation, project, group, ids, may_add=can_confirm)) != group:
            return begun
    return adjust_members(situation, project, group, evidence.reports) if group.claimed_ids else group


def _is_over(situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, evidence: Evidence) -> bool:
    """Return whether the group has no purpose left, or no member has its data."""
    nodes, reports = situation.state.nodes, evidence.reports
    is_missing = group.owner in reports and reports[group.owner].fault is CopyFault.MISSING
    if not group.volumes and not _keeps_history(situation, group):
        if evidence.owner_failed_at_ms is not None or is_missing:  # the originals are still in their places
            return True
        if _goes_without_pool(situation, group.settings, group.owner):
            return True
        has_told_all = all(report.version == group.version for report in reports.values())
        is_idle = group.change is None and (project.settings is None or not is_pausing(group, situation.now_ms))
        return is_idle and has_told_all and not any(project.is_at(one.id, group.owner) for one in project.candidates())
    return (is_missing or group.owner not in nodes) and all(
        node in reports and not reports[node].has_data and reports[node].fault in {CopyFault.NONE, CopyFault.MISSING}
        for node in group.members
        if node in nodes
    )


def _keeps_history(situation: SchedulingContext, group: FailoverGroup) -> bool:
    """Return whether the snapshots of removed volumes are still wanted. They are deleted when their group ends."""
    if group.deletion is None:
        return False
    is_restoring = running_restore(situation.state, group.project) is not None
    return is_restoring or group.recent_deletion(_earliest_ms(situation)) is not None


def _begin_return(
    situation: SchedulingContext, group: FailoverGroup, restore: ProjectRestore, ids: IdSource
) -> FailoverGroup:
    """Put the volumes that have left the pool back, so that `restore` can fill them from its snapshot."""
    state = situation.state
    names = sorted({source.volume for source in restore.pending if source.group == group.id})
    names = [name for name in names if may_return_to_pool(state, group, name)]
    # A member that has yet to delete the removed volume would do so to the restored data.
    if not names or any(not barred_nodes(state, name).keys().isdisjoint(group.members) for name in names):
        return group

    earlier = FailoverProject(state, earlier_specs(state, group))
    wasm_volumes = tuple(sorted({*group.wasm_volumes, *filter(earlier.is_wasm, names)}))
    volumes = tuple(returning_volume(state, name) for name in names)
    return group.revised(
        change=VolumeChange(id=_fresh(ids), volumes=volumes, is_switching=True), wasm_volumes=wasm_volumes
    )


def _begin_change(
    situation: SchedulingContext, project: FailoverProject, group: FailoverGroup, ids: IdSource, *, may_add: bool = True
) -> FailoverGroup:
    """A volume that is not in use needs no first copy, and so its replicas never start outside the pool."""
    state, site = situation.state, situation.places.sites.get(group.owner)
    if (restore := running_restore(state, group.project)) is not None and not restore.is_copy:
        return _begin_return(situation, group, restore, ids) if may_add else group
    volumes = project.unwanted(group)
    is_removal = bool(volumes)
    if not volumes and may_add and site is not None:
        candidates = project.candidates(group.volumes)
        future = group.volume_ids.union(volume.id for volume in candidates)
        if not ownership_obstacle(state, project, future, site):
            present = (volume for volume in candidates if project.is_at(volume.id, group.owner))
            # A member that has yet to clean up an old copy could, as the next owner, do so to the pooled data.
            volumes = [volume for volume in present if barred_nodes(state, volume.id).keys().isdisjoint(group.members)]
    names = {volume.id for volume in volumes}
    if not volumes or any(cluster_restore_hold(state, spec.id) for spec in project.users(names)):
        return group
    is_unused = not any(_unfinished(situation, group.owner, names))
    change = VolumeChange(id=_fresh(ids), volumes=tuple(volumes), is_removal=is_removal, is_switching=is_unused)
    kept = (name for name in group.wasm_volumes if name in group.volume_ids)
    wasm_volumes = tuple(sorted({*kept, *filter(project.is_wasm, sorted(names))}))
    return group.revised(change=change, wasm_volumes=wasm_volumes)


def _stops(situation: SchedulingContext, before: FailoverGroup | None, after: FailoverGroup) -> Iterator[AllocationId]:
    closing = after.closed_ids - (frozenset() if before is None else before.closed_ids)
    for replica in _unfinished(situation, after.owner, closing):
        if not situation.state.spec_of(replica).is_job:
            yield replica.id
    if before is not None and before.epoch != after.epoch and not before.is_switching_over:
        yield from (replica.id for replica in _outdated_replicas(situation, before, after))


def _outdated_replicas(
    situation: SchedulingContext, before: FailoverGroup, after: FailoverGroup
) -> Iterator[Allocation]:
    """Yield the replicas that may know of writes that a new ownership lacks, and so must not announce anything.

    They may also have connections to the former owner, and nothing that they write there must be confirmed. A job is
    no different, and runs again.
    """
    if not (before.holds_responses and before.mount):
        return
    state = situation.state
    for record in sorted(state.service_table.of_projects(after.project), key=lambda record: record.id):
        replicas = () if replicates_itself(record.spec) else state.allocations_of(record.id)
        for replica in replicas:
            has_booted = replica.node == before.owner == after.owner
            if _is_unfinished(situation, replica) and not has_booted:
                yield replica


def _forgets(situation: SchedulingContext, before: FailoverGroup, after: FailoverGroup) -> Iterator[AllocationId]:
    """The former owner's replicas have stopped, or it cannot tell. What has finished there does not run again."""
    users = allocations_using(situation.state, before.owner, before.volume_ids) if before.owner != after.owner else ()
    yield from (one.id for one in users if one.desired is DesiredStatus.STOPPED or _is_unfinished(situation, one))


def _unfinished(situation: SchedulingContext, node: NodeId, volumes: Collection[str]) -> Iterator[Allocation]:
    users = allocations_using(situation.state, node, volumes) if volumes else ()
    return (one for one in users if _is_unfinished(situation, one))


def _is_unfinished(situation: SchedulingContext, allocation: Allocation) -> bool:
    status, spec = situation.statuses.get(allocation.id), situation.state.spec_of(allocation)
    has_ended = is_terminal(status) if spec.is_job else has_finished(status, spec)
    return allocation.desired is DesiredStatus.RUNNING and not has_ended


def _is_running_job(situation: SchedulingContext, allocation: Allocation) -> bool:
    status = situation.statuses.get(allocation.id)
    return situation.state.spec_of(allocation).is_job and (status is None or status.phase is not Phase.BACKOFF)


def _fresh(ids: IdSource) -> str:
    return "".join(filter(str.isalnum, ids.fresh()))
