"""Decide which archived logs a query selects. No I/O."""

from dataclasses import dataclass

from node.api.query_param_types import LogsQuery
from orca.model.ids import AllocationId, ProjectName, ServiceId, split_service_id
from orca.model.services.run_names import owner_of


@dataclass(frozen=True)
class LogSelection:
    """`projects` are those that the caller is limited to, if any. A service includes its runs."""

    query: LogsQuery
    projects: tuple[ProjectName, ...]

    def has_replica(self, service: ServiceId, allocation: AllocationId) -> bool:
        """Return whether a replica is selected."""
        query, owner = self.query, owner_of(service)
        names = {*split_service_id(service), split_service_id(owner)[1]}
        return (
            self._has_project_of(service)
            and query.service in {None, service, owner}
            and query.allocation in {None, allocation}
            and (query.name is None or query.name in names or allocation.startswith(query.name))
        )

    def may_have_owner(self, owner: ServiceId) -> bool:
        """Return whether a replica of a service, or of one of its runs, can be selected."""
        return self._has_project_of(owner) and (self.query.service is None or owner_of(self.query.service) == owner)

    def _has_project_of(self, service: ServiceId) -> bool:
        project = split_service_id(service)[0]
        return self.query.project in {None, project} and (not self.projects or project in self.projects)
