"""Queries about the hostnames that `consensus.scheduler.failover.hostnames` records."""

from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.host_ties import uses_engine_socket
from orca.model.ids import service_id
from orca.model.spec.connectivity import network_of, options_of
from orca.model.spec.service import ContainerImage, ServiceSpec

HOSTNAME_DIGITS: Final = 12
"""Docker's default hostname is this much of the container's ID."""


def can_keep_hostname(spec: ServiceSpec) -> bool:
    """Return whether the service's containers would be named after their IDs, and do not depend on that."""
    if not isinstance(spec.source, ContainerImage) or spec.source.hostname or spec.is_job or spec.is_global:
        return False
    has_own_hostname = network_of(spec).mode in {"", "bridge", "none"} and not options_of(spec).uts
    # A client of the Docker socket finds its own container by its hostname.
    return has_own_hostname and not uses_engine_socket(spec)


def kept_hostname(state: ClusterState, spec: ServiceSpec, slot: int) -> str | None:
    """Return the hostname for a new container, if one is recorded. A preview has its source's data, and so its name."""
    preview = state.project_copies.get(spec.project)
    projects = (spec.project,) if preview is None else (preview.source, spec.project)
    for project in projects:
        hostnames = state.data_settings_of(service_id(project, spec.name)).hostnames
        if slot < len(hostnames) and can_keep_hostname(spec):
            return hostnames[slot]
    return None
