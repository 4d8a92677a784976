"""Find the replicated data of a service or volume. This is the only module that lists the kinds."""

from collections.abc import Collection

from consensus.postgres.group import PostgresGroup
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.file_standby import FileStandby
from consensus.state.queries.replicated_data.interface import MemberGroup, ReplicatedData
from consensus.state.queries.replicated_data.postgres import PostgresDatabase
from consensus.state.queries.replicated_data.project_volumes import ProjectVolumes
from consensus.state.queries.volume_transfers import file_standbys_of
from consensus.state.records.failover import FailoverGroup
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name
from orca.model.replicas.allocation import Allocation

type GroupRecord = PostgresGroup
"""What the state stores about a `MemberGroup`."""


def member_groups(state: ClusterState) -> list[MemberGroup]:
    """Return all groups, including those of removed services."""
    return [PostgresDatabase(state, service) for service in state.postgres]


def group_of_service(state: ClusterState, service: ServiceId) -> MemberGroup | None:
    """Return the group of a service that replicates its own data."""
    return PostgresDatabase(state, service) if service in state.postgres else None


def group_of_volumes(state: ClusterState, volumes: Collection[str]) -> MemberGroup | None:
    """Return the group that has copies of one of `volumes`."""
    return next((group for group in member_groups(state) if any(name in volumes for name in group.volumes)), None)


def failover_group_of(state: ClusterState, volumes: Collection[str]) -> FailoverGroup | None:
    """Return the group that has one of `volumes` in its pool, or is moving it there."""
    for volume in volumes if state.failover else ():
        group = state.failover.get(ProjectName(volume.partition("/")[0]))
        if group is not None and volume in group.claimed_ids:
            return group
    return None


def groups_failing_over(state: ClusterState) -> dict[ProjectName, FailoverGroup]:
    """Return the groups in which a standby takes over from a failed owner, by project."""
    return {project: group for project, group in state.failover.items() if group.holds_responses}


def group_failing_over_from(state: ClusterState, volumes: Collection[str], owner: NodeId) -> FailoverGroup | None:
    """Return the group in which a standby takes over one of `volumes` if `owner` fails."""
    group = failover_group_of(state, volumes)
    if group is None or not group.holds_responses or group.owner != owner:
        return None
    return None if group.volume_ids.isdisjoint(volumes) else group


def replicated_data(state: ClusterState, volumes: Collection[str], owner: NodeId) -> list[ReplicatedData]:
    """Return everything that keeps copies of what `owner` writes to any of `volumes`."""
    found: list[ReplicatedData] = [FileStandby(state, record) for record in file_standbys_of(state, volumes, owner)]
    if (group := group_of_volumes(state, volumes)) is not None and group.owner == owner:
        found.append(group)
    if (pool := group_failing_over_from(state, volumes, owner)) is not None:
        found.append(ProjectVolumes(state, pool))
    return found


def replicating_service(state: ClusterState, volumes: Collection[str]) -> ServiceId | None:
    """Return the service, possibly a removed one, whose group has copies of one of `volumes`."""
    group = group_of_volumes(state, volumes)
    return None if group is None else group.service


def takes_traffic(state: ClusterState, allocation: Allocation) -> bool:
    """Return whether a ready replica may get its service's connections. Of a group, only the owner does."""
    group = group_of_service(state, allocation.service)
    return group is None or group.takes_traffic(allocation)


def transfer_conflict(state: ClusterState, volumes: Collection[str]) -> str:
    """Return why `volumes` can be neither moved nor given a standby; empty if no group replicates them."""
    if (pool := failover_group_of(state, volumes)) is not None:
        if pool.has_standby_only_to_move:
            command = f"`orca switchover {pool.project}/ --to NODE`"
            return f"that volume is in the pool of its project, which keeps history; to move them, run {command}"
        return f"that volume fails over with its project; to move them, run `orca switchover {pool.project}`"
    if (service := replicating_service(state, volumes)) is None:
        return ""
    name = display_name(service)
    return f"{name} replicates that volume itself; to move its primary, run `orca switchover {name}`"
