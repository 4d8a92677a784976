"""Describe what a node that is being uninstalled has of its cluster's data. No I/O."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import group_of_volumes
from consensus.state.queries.volumes.groups import owners
from orca.host.uninstall_files import UninstallReport
from orca.model.ids import NodeId, ProjectName


def uninstall_report(state: ClusterState, node: NodeId, *, has_containers: bool) -> UninstallReport:
    """Return the report of `node`."""
    pooled = sorted(project for project, group in state.failover.items() if group.owner == node and group.volumes)

    elsewhere: dict[ProjectName, set[str]] = {}
    for volume in state.volumes.values():
        # A standby of a database has files in the volume's place too, but Postgres would serve them read-only.
        database = group_of_volumes(state, (volume.id,))
        holders = owners(volume) if database is None else [database.owner]
        names = [state.nodes[holder].name for holder in holders if holder != node and holder in state.nodes]
        if names:
            project = ProjectName(volume.id.partition("/")[0])
            elsewhere.setdefault(project, set()).update(names)

    return UninstallReport(
        pooled=tuple(pooled),
        has_containers=has_containers,
        elsewhere={project: sorted(names) for project, names in sorted(elsewhere.items())},
    )
