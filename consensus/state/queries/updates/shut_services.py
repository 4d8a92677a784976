"""The services whose clients wait for an update, as the ingress sees them. No I/O."""

from consensus.state.cluster import ClusterState
from consensus.state.records.restores import FormerService
from consensus.state.records.services import RolloutRecord, ServiceRecord
from consensus.state.tables.services import has_host_ports
from orca.model.ids import ServiceId, SpecRevision
from orca.model.services.views import RolloutState


def shut_services(state: ClusterState) -> dict[ServiceId, ServiceRecord]:
    """Return the services of all shut projects, each at its revision from before the update if it had one.

    The release may remove a route, a port or a whole service, and then be undone. Their clients must go on waiting.
    """
    records: dict[ServiceId, ServiceRecord] = {}
    for update in state.updates.values():
        if not update.is_shut:
            continue
        present = state.service_table.of_projects(update.project)
        records.update((record.id, record) for record in present)

        known: list[FormerService | ServiceRecord] = [*state.former_services.get(update.project, ()), *present]
        for service in known:
            if service.id in update.before:
                records[service.id] = _at_revision(service, update.before[service.id].revision)
    return records


def _at_revision(service: FormerService | ServiceRecord, revision: SpecRevision) -> ServiceRecord:
    """Return a record that is good only for building routes."""
    at_ms = service.created_at_ms
    return ServiceRecord(
        id=service.id,
        created_at_ms=at_ms,
        updated_at_ms=at_ms,
        revisions=tuple(kept for kept in service.revisions if kept.revision == revision) or service.revisions,
        rollout=RolloutRecord(
            revision=revision, state=RolloutState.COMPLETED, started_at_ms=at_ms, deadline_at_ms=at_ms
        ),
        maintenance=service.maintenance if isinstance(service, ServiceRecord) else None,
    )


def services_with_ports(state: ClusterState) -> dict[ServiceId, ServiceRecord]:
    """Return the services for which the ingress may have to listen on a port."""
    return {record.id: record for record in state.service_table.where(has_host_ports)} | shut_services(state)
