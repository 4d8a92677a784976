"""Choose the nodes that are the members of a replicated database, and when replication begins and ends."""

from collections.abc import Iterator
from itertools import count

from msgspec.structs import replace

from consensus.postgres.failover import Reports, faulty_members, primary_report, streaming_members
from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.feasible import AllowedNodes, misplacement
from consensus.scheduler.placement.rank import choose_nodes
from consensus.scheduler.placement.relocation_policy import RESTART_GRACE_MS
from consensus.state.queries.replicated_data.postgres import lost_members
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.witnesses import machine_of, witnesses
from orca.model.ids import NodeId, ServiceId
from orca.model.postgres import PostgresSpec
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes, pinned_volumes
from orca.timing.clock_rng_ids import IdSource

URGENT_REBUILD_MS = 15_000
"""The longest wait for a member while writes wait for it too."""


def new_group(situation: SchedulingContext, spec: ServiceSpec, ids: IdSource) -> PostgresGroup | None:
    """Return a group whose primary is where the data is; None if no node can be its primary."""
    volumes, bounds = tuple(one.id for one in pinned_volumes(spec)), situation.colocation.bounds(spec, 0)
    if bounds is not None and owners(situation.state.volumes.get(volumes[0])):
        nodes = [one for one in sorted(bounds.nodes) if is_usable(situation, one)]
    else:
        nodes = choose_nodes(spec, situation.places.fleet, 1, bounds)
    if not nodes:
        return None
    name, password = ("".join(filter(str.isalnum, "".join(ids.fresh() for _ in range(n)))) for n in (1, 3))
    group = PostgresGroup(id=name, password=password, volumes=volumes, members={nodes[0]: 0}, primary=nodes[0])
    return _grow(situation, spec, group, spec.instances - 1)


def adjust_members(
    situation: SchedulingContext, spec: ServiceSpec, group: PostgresGroup, reports: Reports
) -> PostgresGroup:
    """Add members for those that are leaving or gone, and drop a member once nothing depends on its data."""
    group = replace(group, volumes=tuple(dict.fromkeys((*group.volumes, *(one.id for one in pinned_volumes(spec))))))
    if primary_report(group, reports) is None:
        return group
    streaming = set(streaming_members(group, reports).values())
    standbys = group.members.keys() - {group.primary}
    overdue = {node for node, at_ms in rebuild_times(situation, spec, group, reports) if situation.now_ms >= at_ms}
    staying = group.members.keys() - leaving_members(situation, spec, group, reports) - overdue
    dropped = lost_members(situation.state, group) & standbys
    dropped |= standbys.intersection(witnesses(situation.state)) - set(group.guarantors.values())
    if len(staying & (streaming | {group.primary})) >= spec.instances:
        dropped |= standbys - staying - set(group.guarantors.values())
    if dropped:
        return replace(group, members={node: slot for node, slot in group.members.items() if node not in dropped})
    return _grow(situation, spec, group, spec.instances - len(staying))


def leaving_members(
    situation: SchedulingContext, spec: ServiceSpec, group: PostgresGroup, reports: Reports
) -> frozenset[NodeId]:
    """Return the members on nodes that are draining or no longer match, and the least useful beyond the count."""
    sites, streaming = situation.places.sites, streaming_members(group, reports).values()
    misplaced = {
        node for node in group.members if (site := sites.get(node)) and (site.is_draining or misplacement(spec, site))
    }
    ranked = sorted(
        group.members.keys() - misplaced,
        key=lambda one: (one != group.primary, one not in streaming, not is_usable(situation, one), group.members[one]),
    )
    return frozenset(misplaced).union(ranked[spec.instances :])


def rebuild_times(
    situation: SchedulingContext, spec: ServiceSpec, group: PostgresGroup, reports: Reports
) -> Iterator[tuple[NodeId, WallMs]]:
    """Yield each member that is out of order, with the time at which another node takes its place."""
    streaming, places = streaming_members(group, reports).values(), situation.places
    wait_ms = round((spec.postgres or PostgresSpec()).rebuild_after_s * 1000)
    for node in sorted(group.members.keys() - {group.primary, *streaming}):
        since_ms = places.away.get(node, places.runtime_outages.get((node, RuntimeKind.DOCKER)))
        if since_ms is None and not streaming and node in faulty_members(reports):
            yield node, situation.now_ms  # its fault has lasted a while, and writes wait for it
        elif since_ms is not None:
            yield node, WallMs(since_ms + (wait_ms if streaming else min(wait_ms, URGENT_REBUILD_MS)))


def primary_given_up_at_ms(situation: SchedulingContext, group: PostgresGroup) -> WallMs | None:
    """Return when a primary on a sick node is replaced; None if its node is not sick, or no guarantor's is healthy."""
    since_ms = situation.places.runtime_outages.get((group.primary, RuntimeKind.DOCKER))
    site = situation.places.sites.get(group.primary)
    # A node that has only lost its engine still accepts work, and its server runs on.
    if since_ms is None or site is None or site.facts.accepts_work:
        return None

    stable_since = situation.observed.stable_since
    healthy = [stable_since.get(node, since_ms) for node in group.guarantors.values() if is_usable(situation, node)]
    return WallMs(max(since_ms, min(healthy)) + RESTART_GRACE_MS) if healthy else None


def is_usable(situation: SchedulingContext, node: NodeId) -> bool:
    """Return whether a node and its container engine respond."""
    return node in situation.places.sites and (node, RuntimeKind.DOCKER) not in situation.places.runtime_outages


def belongs_to(spec: ServiceSpec, group: PostgresGroup) -> bool:
    """Return whether a replica of `spec` can be a member of `group`."""
    return spec.postgres is not None and pinned_volumes(spec)[0].id == group.volumes[0]


def ending_groups(situation: SchedulingContext) -> list[ServiceId]:
    """Return the services whose group ends now: it has no data left, or its volume is wanted without it."""
    found = []
    for service, group in situation.state.postgres.items():
        lost = lost_members(situation.state, group)
        if group.primary in lost:
            is_over = not group.primary_copy or lost == group.members.keys()
        else:
            # Until it is promoted, the elected member would start read-only.
            is_writable = group.phase is not GroupPhase.PROMOTING and is_usable(situation, group.primary)
            is_over = (is_writable or not group.primary_copy) and _is_unwanted(situation, service, group)
        if is_over:
            found.append(service)
    return found


def _is_unwanted(situation: SchedulingContext, service: ServiceId, group: PostgresGroup) -> bool:
    services = situation.state.services
    if (record := services.get(service)) is not None:
        return not belongs_to(record.spec, group) and record.rollout.waits_for is None
    specs = (one.spec for one in services.values() if not is_run(one.spec))
    return any(volume.id in group.volumes for spec in specs for volume in local_volumes(spec))


def _grow(situation: SchedulingContext, spec: ServiceSpec, group: PostgresGroup, number: int) -> PostgresGroup:
    """Add up to `number` members, on hosts and in slots that have no data of another replica."""
    state, members = situation.state, dict(group.members)
    homes = [home for one in group.volumes if one in state.volumes for home in state.volumes[one].homes]
    for _ in range(number):
        used = {machine_of(state.nodes[one]) for one in (*members, *(h.node for h in homes)) if one in state.nodes}
        free = frozenset(node for node, record in state.nodes.items() if machine_of(record) not in used)
        taken = {*members.values(), *(one.slot for one in homes if one.service == spec.id)}
        for node in choose_nodes(spec, situation.places.fleet, 1, AllowedNodes(free, "has a copy already")):
            members[node] = next(slot for slot in count() if slot not in taken)
    return replace(group, members=members)
