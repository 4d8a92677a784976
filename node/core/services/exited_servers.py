"""Tell a server that has exited with code 0 from a one-shot that has finished. No I/O.

A Compose file does not say which of the two a service is. The verdict only affects what Orca reports: it never starts
anything again, since repeating a migration could do harm.
"""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from consensus.scheduler.job_results import recorded_results
from consensus.scheduler.reconciliation.rollout_pacing import is_probed
from consensus.state.cluster import ClusterState, ServiceRecord
from orca.model.references.mentions import dependencies_of
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import DependencyCondition, MountKind, ServiceSpec
from orca.model.volumes.storage import image_volume_paths

SERVED_MS_MIN: Final = 10_000


def is_exited_server(state: ClusterState, record: ServiceRecord) -> bool:
    """Return whether a service has completed although the evidence says that it should keep running."""
    spec = record.spec
    exits_ms = [result.at_ms for result in recorded_results(record) if result.phase is Phase.COMPLETED]
    if spec.is_job or not exits_ms or not record.replicas:
        return False

    project = [other.spec for other in state.services.values() if other.spec.project == spec.project]
    siblings = [other for other in project if other.id != spec.id and not other.is_job]
    conditions = {needed.condition for other in project for needed in other.depends_on if needed.service == spec.name}
    if DependencyCondition.COMPLETED in conditions:
        return False
    if _has_clients(spec, siblings):
        return True

    exited_ms = max(exits_ms)
    if record.rollout.started_at_ms <= exited_ms:
        has_served = exited_ms - (record.rollout.ended_at_ms or exited_ms) >= SERVED_MS_MIN
        return has_served and (is_probed(spec) or _looks_like_a_store(spec, siblings))

    # A rollback has brought back an earlier result, and the end of that rollout is no longer known.
    ages_ms = [exited_ms - revision.at_ms for revision in record.revisions if revision.at_ms <= exited_ms]
    return min(ages_ms, default=0) >= SERVED_MS_MIN and _looks_like_a_store(spec, siblings)


def _has_clients(spec: ServiceSpec, siblings: Sequence[ServiceSpec]) -> bool:
    if spec.routes or any(port.host_port is not None for port in spec.ports):
        return True
    # Only an address counts, because `depends_on` also puts a migration first.
    return any(dependencies_of(replace(other, depends_on=()), [spec], (), ()) for other in siblings)


def _looks_like_a_store(spec: ServiceSpec, siblings: Sequence[ServiceSpec]) -> bool:
    """Return whether it has a port or data of its own. A one-shot works on another service, or on its files."""
    shared = {mount.source for other in siblings for mount in other.mounts}
    if any(mount.source in shared for mount in spec.mounts) or dependencies_of(spec, siblings, (), ()):
        return False
    return bool(spec.ports or image_volume_paths(spec)) or any(mount.kind is MountKind.VOLUME for mount in spec.mounts)
