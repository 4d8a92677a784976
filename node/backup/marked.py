"""The volumes that are saved with the cluster, because their services say so, and when each is due. Pure."""

import msgspec

from consensus.state.cluster import ClusterState
from node.runtime.host_paths import is_directory_fingerprint
from orca.model.allocation import DesiredStatus
from orca.model.ids import NodeId, ProjectName
from orca.model.spec import RuntimeKind, ServiceSpec
from orca.model.storage import Volume, written_volumes


class MarkedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A volume on one of the nodes that run copies with it; `before` is run in a copy first."""

    project: ProjectName
    name: str
    node: NodeId
    before: str
    due_at_ms: int

    @property
    def key(self) -> str:
        """How the state knows it."""
        return f"{self.project}/{self.name}@{self.node}"


def marked_volumes(state: ClusterState) -> tuple[MarkedVolume, ...]:
    """All of them, by key; none while no backups are made by themselves. What is stopped changes no more."""
    known = state.known_backups
    if known.every_ms is None:
        return ()
    found: dict[str, MarkedVolume] = {}
    for record in state.services.values():
        spec = record.spec
        if spec.backup is None:
            continue
        copies = state.copies.of_service(record.id).values()
        for copy in copies:
            for volume in written_volumes(spec, copy.slot):
                if copy.desired is not DesiredStatus.RUNNING or not _can_be_saved(state, spec, volume, copy.node):
                    continue
                one = MarkedVolume(
                    project=spec.project,
                    name=volume.name,
                    node=copy.node,
                    before=spec.backup.before,
                    due_at_ms=max(known.since_ms, record.current.at_ms),
                )
                saved = known.volumes.get(one.key)
                if saved is not None and saved.made is not None:
                    due_at_ms = max(known.since_ms, saved.made.at_ms + known.every_ms)
                    one = msgspec.structs.replace(one, due_at_ms=due_at_ms)
                found.setdefault(one.key, one)
    return tuple(found[key] for key in sorted(found))


def _can_be_saved(state: ClusterState, spec: ServiceSpec, volume: Volume, node: NodeId) -> bool:
    """Of bind mounts, only a container's pinned directories can."""
    if not volume.path:
        return True
    record = state.volumes.get(volume.id)
    location = None if record is None or spec.runtime is not RuntimeKind.DOCKER else record.location(node)
    return location is not None and is_directory_fingerprint(location.fingerprint)
