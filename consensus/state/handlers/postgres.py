"""Store the groups of replicated databases, and keep their volumes' records in step with the members."""

from msgspec.structs import replace

from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.state.cluster import ClusterState
from consensus.state.commands.postgres import PostgresCommand, ResetReplication
from consensus.state.handlers.results_and_validation import NOTHING, CommandRejected, HandlerResult, touch_plans
from consensus.state.handlers.volumes.cleanup import add_leftovers
from consensus.state.queries.replicated_data.postgres import lost_members
from consensus.state.queries.volumes.groups import owners, reference
from consensus.state.records.volume_transfers import Cleanup
from orca.model.ids import NodeId, ServiceId, StateRevision, display_name
from orca.model.replicas.allocation import DesiredStatus
from orca.model.units import WallMs


def apply_postgres(state: ClusterState, at: StateRevision, command: PostgresCommand) -> HandlerResult:
    """Apply a switchover or a reset."""
    group, name = state.postgres.get(command.service), display_name(command.service)
    if group is None:
        raise CommandRejected("not_found", f"{name} is not a replicated database; deploy it with `postgres`")
    if isinstance(command, ResetReplication):
        if command.node != group.primary and command.node not in group.members.keys() - lost_members(state, group):
            raise CommandRejected("conflict", f"that node has no copy of {name}; see `orca ps {name}`")
        dissolve_group(state, command.service, command.node, command.at_ms)
    elif group.phase is GroupPhase.SERVING and command.node in group.synchronous.values():
        state.postgres[command.service] = replace(group, successor=command.node)
    else:
        raise CommandRejected("conflict", f"that node has no synchronous standby of {name}; see `orca ps {name}`")
    touch_plans(state, at)
    return NOTHING


def put_group(state: ClusterState, service: ServiceId, group: PostgresGroup, at_ms: WallMs) -> None:
    """Store a group. The copy of a member that has left is set aside, so that it is never taken for the data."""
    for node in sorted(state.postgres.get(service, group).members.keys() - group.members.keys()):
        _evict(state, service, node, at_ms)
    state.postgres[service] = replace(group, seeded=tuple(one for one in group.seeded if one in group.members))


def dissolve_group(state: ClusterState, service: ServiceId, survivor: NodeId, at_ms: WallMs) -> None:
    """End replication: stop all members, and leave the copy on `survivor` as the data of the first replica."""
    group = state.postgres[service]
    for node in sorted(group.members.keys() - {survivor}):
        _evict(state, service, node, at_ms)
    _stop(state, service, survivor)
    for record in [state.volumes[one] for one in group.volumes if one in state.volumes]:
        homes = (
            replace(one, slot=0) if (one.service, one.node) == (service, survivor) else one for one in record.homes
        )
        state.volumes[record.id] = replace(record, homes=tuple(dict.fromkeys(homes)))
    del state.postgres[service]


def _evict(state: ClusterState, service: ServiceId, node: NodeId, at_ms: WallMs) -> None:
    group = state.postgres[service]
    _stop(state, service, node)
    records = [state.volumes[one] for one in group.volumes if one in state.volumes]
    held = [reference(one) for one in records if node in owners(one) and node in {group.primary, *group.seeded}]
    for record in records:
        state.volumes[record.id] = replace(
            record,
            homes=tuple(one for one in record.homes if one.node != node),
            locations=tuple(one for one in record.locations if one.node != node),
        )
    add_leftovers(state, f"{group.id}{state.revision}", held, node, Cleanup.SET_ASIDE, at_ms)


def _stop(state: ClusterState, service: ServiceId, node: NodeId) -> None:
    for one in state.allocations_of(service):
        if one.node == node and state.spec_of(one).postgres is not None:
            state.allocations[one.id] = replace(one, desired=DesiredStatus.STOPPED)
