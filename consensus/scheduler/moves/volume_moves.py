"""Decide where a volume group can move, and how far its replicas have come there."""

from copy import deepcopy

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.feasible import check_node, check_static_fit
from consensus.scheduler.placement.rank import load_of, preference_score
from consensus.scheduler.reconciliation.allocation_health import has_finished, is_healthy
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.services.host_ties import home_of, host_tie
from consensus.state.queries.volume_transfers import file_standby_conflict, file_standbys_of
from consensus.state.queries.volumes.groups import VolumeGroup, allocations_using, groups_on
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.records.volume_transfers import MoveRecord
from orca.model.ids import AllocationId, NodeId, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes
from orca.model.volumes.views import MovePhase, describe_phase

type Runs = dict[AllocationId, tuple[Phase, int, WallMs | None, WallMs | None]]


class StartProgress(msgspec.Struct, frozen=True, kw_only=True):
    """`waits_for` describes the replicas that are not healthy yet. `is_proven`: at least one is healthy."""

    waits_for: str
    is_proven: bool


def _members(situation: SchedulingContext, group: VolumeGroup) -> list[tuple[ServiceRecord, int]]:
    """Return the replicas in the order in which they can be placed: those that join another's namespace last."""
    members = [(situation.state.services[service], slot) for service, slot in group.replicas]
    return sorted(
        (one for one in members if not is_run(one[0].spec)), key=lambda one: bool(one[0].spec.placement.beside)
    )


def _name(record: ServiceRecord, slot: int) -> str:
    return f"{display_name(record.id)}.{slot + 1}"


def _companions(situation: SchedulingContext, group: VolumeGroup) -> list[ServiceSpec]:
    """Return the services that run together with the group's replicas, including their own."""
    groups = situation.places.fleet.groups
    return list({one.id: one for record, _ in _members(situation, group) for one in groups.of(record.spec)}.values())


def host_conflict(situation: SchedulingContext, group: VolumeGroup) -> str:
    """Return why the group's services work only on the node that has the data; empty if they do not."""
    for spec in _companions(situation, group):
        if (tie := host_tie(spec)) and tie.is_strict and home_of(situation.state, spec) == group.node:
            return f"{display_name(spec.id)} {tie.reason}; set its placement to let it run on another host"
    return ""


def _following_owners(situation: SchedulingContext, group: VolumeGroup) -> list[ServiceSpec]:
    """Return the services without data that the group's replicas run beside, if they are sure to follow the data."""
    companions, places = _companions(situation, group), situation.places
    has_other_data = any(one.id not in group.volume_ids for spec in companions for one in local_volumes(spec))
    if has_other_data or host_conflict(situation, group):
        return []

    def follows(record: ServiceRecord) -> bool:
        placed = (one for one in situation.allocations[record.id] if one.node not in places.away)
        return record.rollout.state is RolloutState.COMPLETED and all(
            places.is_evicted(record, one) or situation.colocation.may_move(record.spec, one) for one in placed
        )

    names = {name for spec in companions for name in spec.placement.beside}
    owners = (one for one in companions if one.name in names and not local_volumes(one))
    return [one for one in owners if follows(situation.state.services[one.id])]


def target_refusal(situation: SchedulingContext, group: VolumeGroup, target: NodeId) -> str:
    """Return why the group's replicas could not run on `target`; empty if they all could."""
    state, site = situation.state, situation.places.sites.get(target)
    name = state.nodes[target].name if target in state.nodes else str(target)
    if site is None or site.ineligible_reason:
        return f"{name} {'is unreachable' if site is None else site.ineligible_reason}"
    if conflict := file_standby_conflict(state, group.volume_ids, group.node, target):
        return conflict
    usage = deepcopy(situation.places.fleet.usage(target))
    suits_all = not any(check_static_fit(one, site) for one in _companions(situation, group))
    for owner in _following_owners(situation, group) if suits_all else ():
        if owner.id not in usage.replicas_by_service and check_node(owner, site, usage) is None:
            usage.add(owner)
    for record, slot in _members(situation, group):
        spec = record.spec
        if spec.is_global:
            return f"{display_name(record.id)} is a global service, which has its own volume on each node"
        runs = slot < record.replicas and not spec.is_job
        refused = check_node(spec, site, usage) if runs else check_static_fit(spec, site)
        if refused is not None:
            return f"{_name(record, slot)} cannot run on {name}, which {refused.reason}"
        if runs:
            usage.add(spec)
        for volume in local_volumes(spec, slot):
            nodes = data_nodes(state, spec, slot, volume)
            if volume.id not in group.volume_ids and nodes and target not in nodes:
                return (
                    f"{_name(record, slot)} also reads {volume.label}, which {name} does not have; "
                    "put it there and deploy again"
                )
    return ""


def choose_target(situation: SchedulingContext, group: VolumeGroup) -> tuple[NodeId | None, str]:
    """Return the best node to move a group to, or None and the reasons. Its standby's node comes last."""
    state, fleet = situation.state, situation.places.fleet
    taken = {home.node for one in group.volumes for home in state.volumes[one.id].homes}
    standbys = {one.target for one in file_standbys_of(state, group.volume_ids)}
    specs = [record.spec for record, _ in _members(situation, group)]
    companions = [one.id for one in _companions(situation, group) if local_volumes(one)]
    sites = sorted(
        (site for site in fleet.sites if site.id not in taken and site.id in state.nodes),
        key=lambda site: (
            site.id in standbys,
            not any(one in fleet.usage(site.id).replicas_by_service for one in companions),
            -sum(preference_score(spec, site) for spec in specs),
            load_of(site, fleet.usage(site.id)),
            site.id,
        ),
    )
    refusals = []
    for site in sites:
        if not (refusal := target_refusal(situation, group, site.id)):
            return site.id, ""
        refusals.append(refusal)
    return None, "; ".join(list(dict.fromkeys(refusals))[:5]) or "no other live node is without a volume of that name"


def unfinished_users(situation: SchedulingContext, node: NodeId, volumes: frozenset[str]) -> list[Allocation]:
    """Return the allocations on `node` that mount one of `volumes` and are not known to have ended."""
    return [
        one
        for one in allocations_using(situation.state, node, volumes)
        if (status := situation.statuses.get(one.id)) is None or status.phase not in TERMINAL_PHASES
    ]


def runs_of_users(situation: SchedulingContext, node: NodeId, volumes: frozenset[str]) -> Runs:
    """Return a value for each user of `volumes` that has tried to start. It changes with every start and exit."""
    return {
        one.id: (status.phase, status.restarts, status.started_at_ms, status.next_start_at_ms)
        for one in allocations_using(situation.state, node, volumes)
        if (status := situation.statuses.get(one.id)) is not None
        and status.phase not in {Phase.PENDING, Phase.PREPARING}
    }


def may_have_started(before: Runs, after: Runs) -> bool:
    """Return whether a replica may have run in between. Listing containers misses one that has exited again."""
    return before != after or any(phase is Phase.STARTING for phase, *_ in after.values())


def switch_delay(situation: SchedulingContext, move: MoveRecord) -> str:
    """Return what must end before a move may stop its replicas: a job, or a rollout. Empty if nothing does."""
    for one in unfinished_users(situation, move.source, move.volume_ids):
        record = situation.state.services.get(one.service)
        if record is None or one.desired is DesiredStatus.STOPPED:
            continue
        if record.spec.is_job:
            return f"waiting for job {display_name(record.id)} to finish"
        is_rolling = record.rollout.state in {RolloutState.PROGRESSING, RolloutState.AWAITING}
        if is_rolling or one.template != record.current.template:
            return f"waiting for the rollout of {display_name(record.id)}; let it finish or roll it back"
    return ""


def start_progress(situation: SchedulingContext, move: MoveRecord) -> StartProgress:
    """Evaluate the replicas of a move whose target owns the data."""
    groups = (one for one in groups_on(situation.state, move.target) if one.volume_ids & move.volume_ids)
    waiting, is_proven = [], False
    for record, slot in (one for group in groups for one in _members(situation, group)):
        if slot >= record.replicas or record.spec.is_job:
            continue
        placed = [
            one for one in situation.allocations[record.id] if one.slot == slot and one.desired is DesiredStatus.RUNNING
        ]
        statuses = [status for one in placed if (status := situation.statuses.get(one.id)) is not None]
        if any(has_finished(one, record.spec) for one in statuses):
            continue
        healthy = [one for one in statuses if is_healthy(one, record.spec, situation.now_ms)]
        is_proven = is_proven or any(one.node == move.target for one in healthy)
        if not healthy:
            detail = next((one.reason or one.phase.value for one in statuses), "pending" if placed else "not placed")
            waiting.append(f"{_name(record, slot)} ({detail})")
    return StartProgress(waits_for=", ".join(waiting), is_proven=is_proven)


def finished_users(situation: SchedulingContext, move: MoveRecord) -> tuple[AllocationId, ...]:
    """Return the allocations on the source that have run to their end, and so must not be replaced."""
    return tuple(
        one.id
        for one in allocations_using(situation.state, move.source, move.volume_ids)
        if (status := situation.statuses.get(one.id)) is not None and status.phase in {Phase.COMPLETED, Phase.FAILED}
    )


def move_message(situation: SchedulingContext, move: MoveRecord) -> str:
    """Return why a move has failed, or what it is waiting for; empty if neither applies."""
    if move.phase is MovePhase.STARTING:
        waits_for = start_progress(situation, move).waits_for
        return waits_for and f"waiting for {waits_for} to become healthy"
    return switch_delay(situation, move) if move.phase is MovePhase.COPYING else move.failure


def describe_move(situation: SchedulingContext, move: MoveRecord) -> str:
    """Describe the progress of an unfinished move."""
    text = describe_phase(move.phase, move.target_name, move.copied_bytes, move.total_bytes)
    return "; ".join(filter(None, (text, move_message(situation, move))))
