"""Queries about the services that a project had earlier, which a restore may have to bring back.

A name can be removed and deployed again several times. Its revisions go on counting while any is kept, so a service's
ID and a number identify one revision.
"""

from typing import NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.records.restores import FormerService
from consensus.state.records.services import RevisionRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import ProjectName, ServiceId, SpecRevision


class KeptRevision(NamedTuple):
    """A revision, and the removed service that had it. `former` is None if the present service has it."""

    revision: RevisionRecord
    former: FormerService | None


def is_restorable(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` may have earlier data, so that the code and the secrets of that data must be kept."""
    if state.schema < SchemaChange.FORMER_SERVICES or project in state.project_copies:
        return False
    if project in state.failover:
        return True
    has_repository = state.known_backups.repository is not None
    return has_repository and any(volume.startswith(f"{project}/") for volume in state.volumes)


def former_services_of(state: ClusterState, project: ProjectName) -> tuple[FormerService, ...]:
    """Return the removed services of `project`, in the order of their removal."""
    return state.former_services.get(project, ())


def former_revisions(state: ClusterState, project: ProjectName) -> list[RevisionRecord]:
    """Return the kept revisions of the removed services of `project`."""
    return [revision for former in former_services_of(state, project) for revision in former.revisions]


def find_revision(state: ClusterState, service: ServiceId, number: SpecRevision) -> KeptRevision | None:
    """Return a revision of a present or a removed service, or None if it is no longer kept."""
    record = state.services.get(service)
    if record is not None and (found := record.find(number)) is not None:
        return KeptRevision(found, None)

    for former in reversed(former_services_of(state, ProjectName(service.partition("/")[0]))):
        for revision in former.revisions:
            if former.id == service and revision.revision == number:
                return KeptRevision(revision, former)
    return None
