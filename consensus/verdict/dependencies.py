"""Find the services that each service needs, in its own project and in others. No I/O."""

from collections.abc import Collection, Iterable

from consensus.state.cluster import ServiceRecord
from orca.model.ids import ProjectName, ServiceId, service_id
from orca.model.references.mentions import named_hosts
from orca.model.references.resolution import ServiceNames
from orca.model.spec.service import DependencyCondition


def is_meant_to_serve(record: ServiceRecord) -> bool:
    """Return whether it is an outage if the service cannot run. For a job or a stopped service it is not."""
    if record.is_stopped or record.spec.is_job or record.results:
        return False
    return bool(record.replicas) or record.spec.is_global or record.sleeps


class Dependencies:
    """A service needs those in its `depends_on`, and those that its settings name. Only the `serving` ones count.

    Reading the settings is slow, so each service is read only when it is first asked about.
    """

    def __init__(self, records: Collection[ServiceRecord]) -> None:
        self.serving = {record.id: record.spec for record in records if is_meant_to_serve(record)}
        self._names = ServiceNames(record.spec for record in records if not record.spec.is_job)
        self._direct: dict[ServiceId, list[ServiceId]] = {}

    def direct(self, service: ServiceId) -> list[ServiceId]:
        """Return the services that `service` itself needs."""
        if service not in self._direct:
            self._direct[service] = self._read(service) if service in self.serving else []
        return self._direct[service]

    def closure(self, services: Iterable[ServiceId]) -> list[ServiceId]:
        """Return `services` and all that they need, directly or not, the nearest first."""
        found = list(dict.fromkeys(services))
        seen = set(found)
        for service in found:  # the list grows meanwhile
            found += [needed for needed in self.direct(service) if needed not in seen]
            seen.update(self.direct(service))
        return found

    def needed_projects(self, projects: Iterable[ProjectName]) -> dict[ProjectName, set[ProjectName]]:
        """Return for each of `projects` the other projects that it needs, directly or not."""
        services: dict[ProjectName, list[ServiceId]] = {project: [] for project in projects}
        for spec in self.serving.values():
            if spec.project in services:
                services[spec.project].append(spec.id)

        needed = {}
        for project, own in services.items():
            needed[project] = {self.serving[service].project for service in self.closure(own)} - {project}
        return needed

    def _read(self, service: ServiceId) -> list[ServiceId]:
        spec = self.serving[service]
        is_needed = {}
        for host in named_hosts(spec):
            for target in self._names.resolve(spec, host):
                is_needed[target.id] = True

        # `depends_on` has the last word, so that `required: false` can excuse a service that is named.
        for dependency in spec.depends_on:
            must_run = dependency.is_required and dependency.condition is not DependencyCondition.COMPLETED
            is_needed[service_id(spec.project, dependency.service)] = must_run
        return [other for other in is_needed if is_needed[other] and other != service and other in self.serving]
