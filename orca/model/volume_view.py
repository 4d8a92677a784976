"""API bodies for the volume list."""

import msgspec

from orca.model.core_api_view import Observation
from orca.model.ids import NodeId, ProjectName, ServiceId
from orca.model.units import WallMs


class VolumeMountView(msgspec.Struct, frozen=True, kw_only=True):
    """A service that mounts a volume at `target`."""

    service: ServiceId
    target: str
    read_only: bool


class VolumeLocationView(msgspec.Struct, frozen=True, kw_only=True):
    """A node that holds a volume's data, or that lost it at `lost_at_ms`."""

    node: NodeId
    node_name: str
    lost_at_ms: WallMs | None = None


class VolumeView(msgspec.Struct, frozen=True, kw_only=True):
    """A volume. `path` is the host path of a bind mount. One that `is_shared` has the same files on every node."""

    project: ProjectName
    name: str
    path: str
    is_shared: bool
    mounts: tuple[VolumeMountView, ...]
    locations: tuple[VolumeLocationView, ...]


class VolumesReply(msgspec.Struct, frozen=True, kw_only=True):
    """Volumes that a service mounts or that still hold data, sorted by project and name."""

    observation: Observation
    volumes: tuple[VolumeView, ...]
