"""Allocations (placed replicas): their desired and observed state."""

import enum

import msgspec

from orca.model.ids import AllocationId, NodeId, ServiceId, SpecRevision
from orca.model.postgres import PostgresReport
from orca.model.spec.service import Protocol
from orca.model.units import WallMs


class DesiredStatus(enum.Enum):
    """Desired state of an allocation. `stopped` is final."""

    RUNNING = "running"
    STOPPED = "stopped"


class Phase(enum.Enum):
    """Lifecycle phase of an allocation, as observed by its node.

    pending → preparing (pull, compile) → starting → running → stopping → stopped. A replica that is waiting to restart
    is in `backoff`. One that exited permanently is `completed` (exit code 0) or `failed`.
    """

    PENDING = "pending"
    PREPARING = "preparing"
    STARTING = "starting"
    RUNNING = "running"
    BACKOFF = "backoff"
    STOPPING = "stopping"
    STOPPED = "stopped"
    COMPLETED = "completed"
    FAILED = "failed"


TERMINAL_PHASES = frozenset({Phase.STOPPED, Phase.COMPLETED, Phase.FAILED})


class Health(enum.Enum):
    """Why a running replica with a `healthcheck` is not ready: it still has time to pass, or it has failed."""

    STARTING = "starting"
    UNHEALTHY = "unhealthy"


class Allocation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True, gc=False):
    """Placement decision: replica `slot` of `service` at `revision` runs on `node`.

    `template` hashes the settings that a running replica depends on; a newer revision with the same template keeps the
    replica. `gpus` are its exclusive devices. `moves_to` is the node chosen for its replacement by rebalancing.
    """

    id: AllocationId
    service: ServiceId
    revision: SpecRevision
    template: str
    slot: int
    node: NodeId
    desired: DesiredStatus = DesiredStatus.RUNNING
    created_at_ms: WallMs = WallMs(0)
    moves_to: NodeId | None = None
    gpus: tuple[str, ...] = ()


class Endpoint(msgspec.Struct, frozen=True, kw_only=True):
    """Address at which an instance's `port` is reachable from its own node."""

    port: int
    host: str
    host_port: int
    protocol: Protocol = Protocol.TCP


class PrepareProgress(msgspec.Struct, frozen=True, kw_only=True):
    """Progress of a pull or compilation. `total` is 0 if unknown."""

    step: str
    current: int = 0
    total: int = 0


class AllocationStatus(msgspec.Struct, frozen=True, kw_only=True):
    """Observed state of an allocation, written only by its node.

    `version` counts changes and resets when the node restarts. `is_ready` controls traffic. `reason` explains the phase
    ("exit code 1 (3 restarts)"). `since_ms` is the last change of phase or readiness, and `ready_since_ms` the last
    time it became ready. `address` is a running container's address in the cluster network, if it has one.
    `is_unknown` means that its runtime is unavailable: it keeps its traffic, but does not count as healthy.
    `is_on_probation` means that its latest run is not known to have lasted a second; it is set only in a rollout.
    `container` is the short ID of a container with volumes, which is its hostname unless it was given one.
    `lacks_shell` means that a Redis runs as written, because its image cannot run the script for its append-only file.
    `has_failed_to_start` means that the runtime has refused or timed out its last start, before the app's code ran.
    `stray_files` are some of the files outside its volumes that look like data.
    `is_suspended` means that an update or a shutdown has stopped its instance, and will start that very instance again.
    `is_displaced` means that it waits to start again, because the service whose namespace it shares was restarted.
    `has_immovable_files` means that its data outside the volumes would not reach a successor on another node.
    `is_stopped_by_docker` means that someone has stopped it with `docker stop`, so that it waits to be started.
    `is_stop_overdue` means that it has no init, has not exited on its stop signal, and is about to be killed.
    """

    allocation: AllocationId
    service: ServiceId
    node: NodeId
    revision: SpecRevision
    version: int = 0
    phase: Phase = Phase.PENDING
    is_ready: bool = False
    reason: str = ""
    restarts: int = 0
    exit_code: int | None = None
    since_ms: WallMs = WallMs(0)
    started_at_ms: WallMs | None = None
    ready_since_ms: WallMs | None = None
    next_start_at_ms: WallMs | None = None
    endpoints: tuple[Endpoint, ...] = ()
    progress: PrepareProgress | None = None
    health: Health | None = None
    address: str = ""
    is_unknown: bool = False
    is_on_probation: bool = False
    postgres: PostgresReport | None = None
    container: str = ""
    lacks_shell: bool = False
    has_failed_to_start: bool = False
    stray_files: tuple[str, ...] = msgspec.field(default=(), name="stray_directories")
    is_suspended: bool = False
    is_displaced: bool = False
    has_immovable_files: bool = False
    is_stopped_by_docker: bool = False
    is_stop_overdue: bool = False
