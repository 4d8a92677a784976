"""The volumes that services mark for scheduled backups, and when each is due. No I/O."""

import msgspec

from consensus.state.backup_queries import is_standby_copy
from consensus.state.cluster import ClusterState
from node.runtime.bind_source_inspection import is_directory_fingerprint
from orca.model.allocation import DesiredStatus
from orca.model.core_api_view import RolloutState
from orca.model.ids import NodeId, ProjectName
from orca.model.spec import RuntimeKind, ServiceSpec
from orca.model.storage import Volume, written_volumes


class MarkedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume on one node that runs replicas with it. `before` is run in a replica before the backup."""

    project: ProjectName
    name: str
    node: NodeId
    before: str
    due_at_ms: int

    @property
    def key(self) -> str:
        """The volume's key in the cluster state."""
        return f"{self.project}/{self.name}@{self.node}"


def marked_volumes(state: ClusterState) -> tuple[MarkedVolume, ...]:
    """Return the marked volumes by key; none without a schedule. Stopped services are skipped: they do not write."""
    known = state.known_backups
    if known.every_ms is None:
        return ()
    found: dict[str, MarkedVolume] = {}
    for record in state.services.values():
        spec = record.spec
        if spec.backup is None:
            continue
        # The first backup waits for the rollout: until then the volume may not exist, or `before` cannot run.
        is_starting = record.rollout.state is RolloutState.PROGRESSING
        first_at_ms = record.rollout.deadline_at_ms if is_starting else record.current.at_ms
        replicas = state.allocation_table.of_service(record.id).values()
        for replica in replicas:
            for volume in written_volumes(spec, replica.slot):
                if replica.desired is not DesiredStatus.RUNNING or not _can_be_saved(state, spec, volume, replica.node):
                    continue
                one = MarkedVolume(
                    project=spec.project,
                    name=volume.name,
                    node=replica.node,
                    before=spec.backup.before,
                    due_at_ms=max(known.since_ms, first_at_ms),
                )
                saved = known.volumes.get(one.key)
                if saved is not None and saved.made is not None:
                    due_at_ms = max(known.since_ms, saved.made.at_ms + known.every_ms)
                    one = msgspec.structs.replace(one, due_at_ms=due_at_ms)
                found.setdefault(one.key, one)
    return tuple(found[key] for key in sorted(found))


def _can_be_saved(state: ClusterState, spec: ServiceSpec, volume: Volume, node: NodeId) -> bool:
    """Return whether a volume can be backed up. Among bind mounts, only a container's pinned directories can."""
    if is_standby_copy(state, volume.id, node):
        return False
    if not volume.path:
        return True
    record = state.volumes.get(volume.id)
    location = None if record is None or spec.runtime is not RuntimeKind.DOCKER else record.location(node)
    return location is not None and is_directory_fingerprint(location.fingerprint)
