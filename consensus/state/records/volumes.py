"""Records of volumes and the nodes that hold them."""

from consensus.state.records.base import Record
from orca.model.ids import NodeId, ServiceId
from orca.model.spec.service import MountKind, ServiceSpec
from orca.model.units import WallMs


class VolumeHome(Record, frozen=True, kw_only=True):
    """Replica `slot` of `service` wrote to the volume on `node`."""

    service: ServiceId
    slot: int
    node: NodeId


class VolumeLocation(Record, frozen=True, kw_only=True):
    """A node that has a volume, is chosen to get it, or has lost it.

    `fingerprint` identifies the data in a form that only nodes interpret; it is empty until the node has seen the
    volume. A lost location outlives its node, which is why it keeps `node_name`.
    """

    node: NodeId
    node_name: str
    fingerprint: str = ""
    lost_at_ms: WallMs | None = None


class VolumeRecord(Record, frozen=True, kw_only=True):
    """The location of a volume's data. `id` is `<project>/<name>`; each node has its own volume of that name.

    `path` (the host path of a bind mount), `locations` and `engine_name` (the exact name of a Docker volume that was
    adopted or named by the user) exist since schema 2, and so does `backup_at_ms`, when its last complete backup began.
    `seed` (schema 7) is the digest of the client's files with which the directory of a bind mount started.
    """

    id: str
    homes: tuple[VolumeHome, ...]
    path: str = ""
    locations: tuple[VolumeLocation, ...] = ()
    engine_name: str = ""
    backup_at_ms: WallMs | None = None
    seed: str = ""

    def location(self, node: NodeId) -> VolumeLocation | None:
        """Return the location on `node`, if there is one."""
        return next((one for one in self.locations if one.node == node), None)

    def fingerprint(self, node: NodeId) -> str:
        """Return the fingerprint of the data on `node`; empty if none is recorded."""
        location = self.location(node)
        return "" if location is None else location.fingerprint

    @property
    def lost(self) -> dict[NodeId, VolumeLocation]:
        """The locations whose data is gone."""
        return {one.node: one for one in self.locations if one.lost_at_ms is not None}


class DataSettings(Record, frozen=True, kw_only=True):
    """What Orca has chosen for a service, and without which its server would not find its data. Since schema 5.

    Like the volumes and their backups, this outlasts the service. `hostnames` are those of its replicas, by slot.
    `has_append_only_file` is copied from the spec when the service is removed.
    `open_ports` has schema 8, and ends with the service: see `open_ports`.
    """

    hostnames: tuple[str, ...] = ()
    has_append_only_file: bool = False
    open_ports: tuple[int, ...] = ()


def volume_ids(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the named volumes that a replicated service writes to: the only storage that schema 1 tracks."""
    if spec.is_global:
        return ()
    writable = (one for one in spec.mounts if one.kind is MountKind.VOLUME and not one.read_only)
    return tuple(dict.fromkeys(f"{spec.project}/{one.source}" for one in writable))
