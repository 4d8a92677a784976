"""Choose the hostname that a replica with pooled volumes keeps in all its containers.

Docker names a container's host after its ID. That survives a reboot, but not a takeover, which creates a new container.
RabbitMQ keeps its data under its hostname, and would start empty.
"""

import hashlib
from collections.abc import Iterator

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.volumes import FailoverProject
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.failover.kept_hostnames import HOSTNAME_DIGITS, can_keep_hostname
from orca.model.ids import ServiceId


def new_hostnames(
    situation: SchedulingContext, project: FailoverProject
) -> Iterator[tuple[ServiceId, tuple[str, ...]]]:
    """Yield each service that has yet to record a hostname, with those of all its slots."""
    for spec in filter(can_keep_hostname, project.users(project.wanted)):
        record = situation.state.services[spec.id]
        recorded = situation.state.data_settings_of(spec.id).hostnames
        hostnames = list(recorded)
        while len(hostnames) < record.replicas and (hostname := _choose(situation, record, len(hostnames))):
            hostnames.append(hostname)
        if len(hostnames) > len(recorded):
            yield spec.id, tuple(hostnames)


def _choose(situation: SchedulingContext, record: ServiceRecord, slot: int) -> str:
    """Return the hostname for `slot`; empty while its replica has yet to report the one that it has."""
    allocations = [allocation for allocation in situation.allocations[record.id] if allocation.slot == slot]
    if not allocations:
        # The service gets the same name if it is deployed in another cluster, where its volumes are restored.
        return hashlib.sha256(f"{record.spec.name}.{slot}".encode()).hexdigest()[:HOSTNAME_DIGITS]

    newest = max(allocations, key=lambda allocation: allocation.revision)
    status = situation.statuses.get(newest.id)
    return "" if status is None else status.container
