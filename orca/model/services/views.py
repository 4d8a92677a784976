"""API bodies for services, their replicas and the status of the cluster."""

import enum

from orca.model.failover.views import FailoverView
from orca.model.ids import (
    AllocationId,
    ClusterId,
    LeaseEpoch,
    NodeId,
    ProjectName,
    ServiceId,
    ServiceName,
    SpecRevision,
)
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.observation import NodeSilence, Observation, View
from orca.model.postgres import PostgresView
from orca.model.previews import CopyView
from orca.model.replicas.allocation import DesiredStatus, Endpoint, Health, Phase, PrepareProgress
from orca.model.services.locks_and_leases import LeaseView, LockView
from orca.model.spec.service import RouteSpec, RuntimeKind, ScheduleSpec, ServiceSpec
from orca.model.units import WallMs
from orca.model.wording import Condition, ServiceCounts


class RolloutState(enum.Enum):
    """State of the rollout of a service's latest revision."""

    PROGRESSING = "progressing"
    AWAITING = "awaiting"
    """Healthy alongside the old revision, and waiting for promotion."""
    COMPLETED = "completed"
    FAILED = "failed"


class AllocationView(View, frozen=True):
    """A replica's desired and observed state.

    If its node is unreachable, `silent_ms` is the age of the last report. `fence` is a singleton's fencing token.
    `is_unknown` means that its node cannot observe it, because the runtime is unavailable.
    `is_displaced` means that it waits to start again, because the service whose namespace it shares was restarted.
    `has_immovable_files` means that its data outside its volumes would not reach a successor on another node.
    `files_left_in_a_drain` names such data of a replica that moves only after its successor has started.
    `is_stop_overdue` means that it has no init, has not exited on its stop signal, and is about to be killed.
    """

    id: AllocationId
    service: ServiceId
    slot: int
    revision: SpecRevision
    node: NodeId
    runtime: RuntimeKind
    desired: DesiredStatus
    phase: Phase
    is_ready: bool
    reason: str = ""
    restarts: int = 0
    exit_code: int | None = None
    created_at_ms: WallMs = WallMs(0)
    since_ms: WallMs = WallMs(0)
    started_at_ms: WallMs | None = None
    next_start_at_ms: WallMs | None = None
    endpoints: tuple[Endpoint, ...] = ()
    progress: PrepareProgress | None = None
    node_name: str = ""
    silent_ms: int | None = None
    fence: LeaseEpoch | None = None
    health: Health | None = None
    is_unknown: bool = False
    is_displaced: bool = False
    has_immovable_files: bool = False
    files_left_in_a_drain: tuple[str, ...] = ()
    is_stop_overdue: bool = False


class RolloutView(View, frozen=True):
    """The rollout of `revision`. `message` says what it is waiting for or why it failed.

    `is_way_back` marks an automatic rollback. `waits_for` is the deploy job, or the job's service, that must finish
    first.
    """

    revision: SpecRevision
    state: RolloutState
    started_at_ms: WallMs
    message: str = ""
    ended_at_ms: WallMs | None = None
    is_paused: bool = False
    is_way_back: bool = False
    waits_for: ServiceId | None = None


class ServiceView(View, frozen=True):
    """A service with its replicas. `workload` is the image or module name.

    `sleeps` means that it is scaled to zero until the next request. `earlier_revisions` are its rollback targets.
    `image_digest` identifies the pinned image, if there is one, and `image_volumes` are its `VOLUME` paths.
    """

    id: ServiceId
    project: ProjectName
    name: ServiceName
    runtime: RuntimeKind
    workload: str
    revision: SpecRevision
    replicas: int
    ready: int
    is_stopped: bool
    is_job: bool
    restarts: int
    routes: tuple[RouteSpec, ...]
    rollout: RolloutView
    updated_at_ms: WallMs
    allocations: tuple[AllocationView, ...] = ()
    blocked: str = ""
    schedule: ScheduleSpec | None = None
    lease: LeaseView | None = None
    sleeps: bool = False
    earlier_revisions: tuple[SpecRevision, ...] = ()
    image_digest: str = ""
    image_volumes: tuple[str, ...] = ()
    has_lost_data: bool = False
    """A replica cannot start until a volume is restored or discarded; `blocked` names it."""
    degraded: bool = False
    """An error alert is firing for the service, whether or not its replicas are ready."""
    alert: str = ""
    """The ID of its most severe firing alert, which belongs to another service if the incident started there."""
    diagnosis: str = ""
    """The summary and the impact of that alert."""
    alert_rank: int = 0
    """The place of that alert by impact among those in this response, from 1; 0 without an alert."""
    postgres: PostgresView | None = None
    recovery: str = ""
    """While its data is unreachable or lost: the commands that end the outage, and what they lose."""
    warnings: tuple[str, ...] = ()
    """Problems that do not keep it from running, such as a volume that is split into separate copies."""
    restore: str = ""
    """While its project is being restored: what that is doing."""
    condition: Condition | None = None
    """Its state as every client shows it."""
    run_of: ServiceId | None = None
    """For a run: the service whose workload it runs."""
    depends_on: tuple[ServiceId, ...] = ()
    """To stop several services, begin with those that depend on others. To start or restart them, end with those."""


class ServicesReply(View, frozen=True):
    """Services, sorted by ID, and those of their projects that fail over.

    `expired_at_ms` is set if one project was asked for, and a copy of that name has expired.
    """

    observation: Observation
    services: tuple[ServiceView, ...]
    failover: tuple[FailoverView, ...] = ()
    expired_at_ms: WallMs | None = None
    counts: ServiceCounts | None = None


class ServiceReply(View, frozen=True):
    """A service and its current spec."""

    observation: Observation
    service: ServiceView
    spec: ServiceSpec


class AllocationsReply(View, frozen=True):
    """Replicas, sorted by service and slot."""

    observation: Observation
    allocations: tuple[AllocationView, ...]


class IngressView(View, frozen=True):
    """A listen address of the node's proxy. `note` explains a difference from the configured one."""

    host: str
    port: int
    note: str = ""
    scheme: str = "http"


class NodeView(View, frozen=True):
    """A node. Its start time and listen addresses are present only if it is the responding node."""

    facts: NodeFacts
    is_leader: bool
    allocations: int
    started_at_ms: WallMs | None = None
    api: str = ""
    ingress: tuple[IngressView, ...] = ()
    data_dir: str = ""
    availability: NodeAvailability = NodeAvailability.ACTIVE


class StatusReply(View, frozen=True):
    """Cluster overview."""

    observation: Observation
    cluster: ClusterId
    leader: NodeId | None
    nodes: tuple[NodeView, ...]
    services: tuple[ServiceView, ...]
    locks: tuple[LockView, ...] = ()
    failover: tuple[FailoverView, ...] = ()
    project_copies: tuple[CopyView, ...] = ()
    is_drill: bool = False
    counts: ServiceCounts | None = None


class ReadyReply(View, frozen=True):
    """Readiness propagation: `silent` nodes have not confirmed it, and this node lacks the `unknown` replicas."""

    observation: Observation
    silent: tuple[NodeSilence, ...] = ()
    unknown: tuple[AllocationId, ...] = ()
