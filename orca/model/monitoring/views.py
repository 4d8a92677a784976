"""API bodies for events, log lines and resource usage."""

from orca.model.events import NodeEvent
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.observation import NodeSilence, Observation, View
from orca.model.replicas.listener import Listener
from orca.model.units import WallMs


class EventsReply(View, frozen=True):
    """Events, oldest first. For newer ones, set `after` to `last_sequence`.

    Cluster-wide pages use the cursors `earlier` (empty on the first page) and `later`. `standing`, if requested, holds
    the events retained for alerts, of any age; they may overlap with `events`.
    """

    observation: Observation
    events: tuple[NodeEvent, ...]
    last_sequence: int
    earlier: str = ""
    later: str = ""
    silent: tuple[NodeSilence, ...] = ()
    standing: tuple[NodeEvent, ...] = ()


class LogRecord(View, frozen=True, omit_defaults=True):
    """One log line of a replica. `revision` is set for the lines of a replaced replica.

    The stream `orca` carries messages about missing output. Those about a whole node have an empty `allocation`.
    """

    service: ServiceId
    allocation: AllocationId
    slot: int
    at_ms: WallMs
    stream: str
    text: str
    revision: SpecRevision | None = None


class MountSpace(View, frozen=True):
    """The file system behind the mount at `target`, which other mounts may share."""

    target: str
    size_bytes: int
    free_bytes: int


class StatsView(View, frozen=True):
    """Resource usage of a replica. `cpu_milli` is in millicores, averaged over the last interval.

    `listeners` (null if unknown), `image_platform` and `mounts` are set for containers if `details` were requested.
    """

    allocation: AllocationId
    service: ServiceId
    slot: int
    cpu_milli: int
    memory_bytes: int
    memory_bytes_max: int = 0
    received_bytes: int = 0
    sent_bytes: int = 0
    processes: int = 0
    problem: str = ""
    listeners: tuple[Listener, ...] | None = None
    image_platform: str = ""
    mounts: tuple[MountSpace, ...] = ()


class StatsReply(View, frozen=True):
    """Resource usage of replicas. `problem` is set on those that could not be measured."""

    observation: Observation
    stats: tuple[StatsView, ...]
