"""Find the volumes that have left a pool, and that a restore can bring back from its snapshots.

Such a volume enters the pool like a new one, with whatever it has now. The restore then keeps and replaces that.
"""

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import replicating_service
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volume_transfers import file_standbys_of
from consensus.state.queries.volumes.groups import owners, reference
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from consensus.state.schema_changes import SchemaChange
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, local_volumes


def outlasts_volumes(state: ClusterState, group: FailoverGroup) -> bool:
    """Return whether the history of `group` stays after its volumes are removed. A preview's data is disposable."""
    is_supported = state.schema >= SchemaChange.HISTORY_AFTER_REMOVAL
    return is_supported and group.keeps_history and group.project not in state.project_copies


def may_return_to_pool(state: ClusterState, group: FailoverGroup, volume: str) -> bool:
    """Return whether `volume` is outside the pool of `group`, and a restore may put it back there."""
    if state.schema < SchemaChange.HISTORY_AFTER_REMOVAL or volume in group.volume_ids:
        return False
    record = state.volumes.get(volume)
    if record is None:
        # Nothing is known of the files at a host path whose record was removed, so they must not be replaced.
        return any(one.id == volume and not one.path for spec in earlier_specs(state, group) for one in _volumes(spec))

    if record.lost or set(owners(record)) - {group.owner}:
        return False
    if file_standbys_of(state, (volume,)) or replicating_service(state, (volume,)) is not None:
        return False
    # A volume that its service keeps out of the pool stays out, unless the whole project was deployed again.
    present = services_of(state, group.project)
    return group.deletion is not None or all(one.id != volume for other in present for one in _volumes(other.spec))


def returning_volume(state: ClusterState, volume: str) -> VolumeRef:
    """Return the reference to a volume that `may_return_to_pool`."""
    return reference(state.volumes[volume]) if volume in state.volumes else VolumeRef(id=volume)


def earlier_specs(state: ClusterState, group: FailoverGroup) -> list[ServiceSpec]:
    """Return the specs of all revisions that a restore of the group's project could return to."""
    revisions = former_revisions(state, group.project)
    revisions += (revision for record in services_of(state, group.project) for revision in record.revisions)
    return [revision.spec for revision in revisions]


def _volumes(spec: ServiceSpec) -> list[Volume]:
    return [volume for slot in slots_of(spec) for volume in local_volumes(spec, slot)]
