"""API bodies for volumes, their moves and their standbys."""

import enum
import math
from typing import Final

import msgspec

from orca.model.failover.views import FailoverView
from orca.model.ids import NodeId, ProjectName, RequestId, ServiceId
from orca.model.observation import Observation
from orca.model.units import WallMs, format_bytes, format_duration

STANDBY_INTERVAL_S: Final = 300.0
STANDBY_PAUSE_MAX_S: Final = 30.0


class MovePhase(enum.Enum):
    """The progress of a move. The source owns the data until `starting`, and again after `failed`."""

    COPYING = "copying"
    SWITCHING = "switching"
    STARTING = "starting"
    DONE = "done"
    FAILED = "failed"

    @property
    def is_over(self) -> bool:
        """Whether the phase is final."""
        return self in {MovePhase.DONE, MovePhase.FAILED}


def describe_phase(phase: MovePhase, target: str, copied_bytes: int, total_bytes: int) -> str:
    """Describe the progress of an unfinished move to the node named `target`."""
    if phase is MovePhase.COPYING:
        amount = f": {format_bytes(copied_bytes)} of {format_bytes(total_bytes)}" if total_bytes else ""
        return f"copying to {target}{amount}"
    return f"{phase.value} {'to' if phase is MovePhase.SWITCHING else 'on'} {target}"


def describe_lost_span(data_at_ms: int, until_ms: int) -> str:
    """Format the time from a standby's copy to `until_ms`. It is rounded up, so that a loss is never understated."""
    seconds = max(1, math.ceil((until_ms - data_at_ms) / 1000))
    unit_s = 1 if seconds < 3600 else 60 if seconds < 86400 else 3600
    return format_duration(math.ceil(seconds / unit_s) * unit_s)


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class VolumeMountView(_View, frozen=True):
    """A service that mounts a volume at `target`."""

    service: ServiceId
    target: str
    read_only: bool


class VolumeLocationView(_View, frozen=True, kw_only=True):
    """A node that holds a volume's data, or that lost it at `lost_at_ms`. `size_bytes` is its disk usage, if known.

    `postgres_role` is `primary` or `standby` for a member of a replicated database.
    """

    node: NodeId
    node_name: str
    lost_at_ms: WallMs | None = None
    size_bytes: int | None = None
    last_backup_at_ms: WallMs | None = None
    postgres_role: str = ""


class VolumeMoveView(_View, frozen=True, kw_only=True):
    """A move of `volumes`, or the promotion of their standby, which had the data as of `data_at_ms`.

    `source` and `target` are node names. `message` is the reason for a failure, or what the move is waiting for.

    A promotion loses every write on `source` after `data_at_ms`, even after `started_at_ms` if that node is cut off but
    running. Once it has reported that its replicas are stopped, `lost_until_ms` is the time of that report, and
    `last_write_at_ms` is when its files last changed. Until then both are null: the loss has no known end.
    """

    id: str
    volumes: tuple[str, ...]
    source: str
    target: str
    phase: MovePhase
    started_at_ms: WallMs
    changed_at_ms: WallMs
    copied_bytes: int = 0
    total_bytes: int = 0
    stopped_at_ms: WallMs | None = None
    is_promotion: bool = False
    data_at_ms: WallMs | None = None
    message: str = ""
    lost_until_ms: WallMs | None = None
    last_write_at_ms: WallMs | None = None


class StandbyView(_View, frozen=True, kw_only=True):
    """A copy on node `target` with everything written before `data_at_ms`, which is None until the first refresh.

    `pause_ms` is how long the last refresh paused the writers. `is_pending`: a requested refresh has not ended yet.
    """

    volumes: tuple[str, ...]
    source: str
    target: str
    interval_s: float
    data_at_ms: WallMs | None = None
    age_s: float | None = None
    pause_ms: int = 0
    is_stale: bool = False
    is_pending: bool = False
    failure: str = ""


class LeftoverView(_View, frozen=True, kw_only=True):
    """Data on a node that does not own it: set aside at `path`, or else waiting for the node to perform `action`."""

    node_name: str
    action: str
    since_ms: WallMs
    path: str = ""
    failure: str = ""


class VolumeView(_View, frozen=True, kw_only=True):
    """A volume. `path` is the host path of a bind mount. One that `is_shared` has the same files on every node.

    No service mounts an orphan. `docker_name` is set for a Docker volume that is used under its exact name.
    """

    project: ProjectName
    name: str
    path: str
    is_shared: bool
    mounts: tuple[VolumeMountView, ...]
    locations: tuple[VolumeLocationView, ...]
    is_orphan: bool = False
    docker_name: str = ""
    move: VolumeMoveView | None = None
    standby: StandbyView | None = None
    leftovers: tuple[LeftoverView, ...] = ()
    split: str = ""
    """Set if replicas that should see the same files have separate copies. It names them, and the fix."""

    @property
    def id(self) -> str:
        """`<project>/<name>`."""
        return f"{self.project}/{self.name}"


class VolumesReply(_View, frozen=True, kw_only=True):
    """Volumes that a service mounts or that still hold data, sorted by project and name.

    `unreachable` names the nodes that did not report their volumes and sizes when asked. `failover` has the standbys
    of the volumes that fail over with their project.
    """

    observation: Observation
    volumes: tuple[VolumeView, ...]
    unreachable: tuple[str, ...] = ()
    failover: tuple[FailoverView, ...] = ()


class VolumeChangeReply(_View, frozen=True, kw_only=True):
    """The volume after a change; None if nothing is left of it."""

    observation: Observation
    volume: VolumeView | None
    warnings: tuple[str, ...] = ()


class VolumeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A change to a volume. `source` selects its node if several have a volume of that name."""

    source: str | None = None
    request_id: RequestId | None = None


class MoveRequest(VolumeRequest, frozen=True, kw_only=True):
    """Moves a volume to node `to`."""

    to: str


class StandbyRequest(VolumeRequest, frozen=True, kw_only=True):
    """Keeps a copy of a volume on node `to`, and refreshes it now. Omitted values keep their setting or default."""

    to: str | None = None
    interval_s: float | None = None
    pause_max_s: float | None = None
