"""Core request and response bodies of the HTTP API.

Any node responds from its local state, so each response includes an `Observation` with its origin and staleness.
"""

import enum
from typing import Annotated

import msgspec

from orca.model.allocation import DesiredStatus, Endpoint, Health, Phase, PrepareProgress
from orca.model.build import BuildOptions
from orca.model.event import NodeEvent
from orca.model.failover_view import FailoverView
from orca.model.ids import (
    AllocationId,
    ClusterId,
    LeaseEpoch,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    ServiceId,
    ServiceName,
    SpecRevision,
    StateRevision,
)
from orca.model.listener import Listener
from orca.model.lock_and_lease_view import LeaseView, LockView
from orca.model.node import NodeAvailability, NodeFacts
from orca.model.postgres import PostgresView
from orca.model.preview import CopyRequest, CopyView
from orca.model.registry_credentials import RegistryCredentials
from orca.model.sources.directories import Seed
from orca.model.sources.variables import ProjectVariables
from orca.model.spec import MountSpec, RouteSpec, RuntimeKind, ScheduleSpec, ServiceSpec
from orca.model.units import WallMs
from orca.model.updates.progress import RehearsalRequest, UpdateView
from orca.model.wording import Condition, ServiceCounts


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class Observation(_View, frozen=True):
    """The responding node, the time, and the staleness of its state.

    `state_revision` is the last log command it applied. `age_ms` is the time since the leader last confirmed that this
    is the latest (0 on the leader).
    """

    observer: NodeId
    at_ms: WallMs
    state_revision: StateRevision
    age_ms: int = 0


class RolloutState(enum.Enum):
    """State of the rollout of a service's latest revision."""

    PROGRESSING = "progressing"
    AWAITING = "awaiting"
    """Healthy alongside the old revision, and waiting for promotion."""
    COMPLETED = "completed"
    FAILED = "failed"


class AllocationView(_View, frozen=True):
    """A replica's desired and observed state.

    If its node is unreachable, `silent_ms` is the age of the last report. `fence` is a singleton's fencing token.
    `is_unknown` means that its node cannot observe it, because the runtime is unavailable.
    `is_displaced` means that it waits to start again, because the service whose namespace it shares was restarted.
    `has_immovable_files` means that its data outside its volumes would not reach a successor on another node.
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


class RolloutView(_View, frozen=True):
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


class ServiceView(_View, frozen=True):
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


class ServicesReply(_View, frozen=True):
    """Services, sorted by ID, and those of their projects that fail over.

    `expired_at_ms` is set if one project was asked for, and a copy of that name has expired.
    """

    observation: Observation
    services: tuple[ServiceView, ...]
    failover: tuple[FailoverView, ...] = ()
    expired_at_ms: WallMs | None = None
    counts: ServiceCounts | None = None


class ServiceReply(_View, frozen=True):
    """A service and its current spec."""

    observation: Observation
    service: ServiceView
    spec: ServiceSpec


class AllocationsReply(_View, frozen=True):
    """Replicas, sorted by service and slot."""

    observation: Observation
    allocations: tuple[AllocationView, ...]


class IngressView(_View, frozen=True):
    """A listen address of the node's proxy. `note` explains a difference from the configured one."""

    host: str
    port: int
    note: str = ""
    scheme: str = "http"


class NodeView(_View, frozen=True):
    """A node. Its start time and listen addresses are present only if it is the responding node."""

    facts: NodeFacts
    is_leader: bool
    allocations: int
    started_at_ms: WallMs | None = None
    api: str = ""
    ingress: tuple[IngressView, ...] = ()
    data_dir: str = ""
    availability: NodeAvailability = NodeAvailability.ACTIVE


class StatusReply(_View, frozen=True):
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


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Specs to deploy atomically.

    An unchanged spec has no effect. `request_id` makes retries safe. Referenced blobs must be uploaded first (`PUT
    /v1/blobs/…`). `prune` removes the other services of the specs' projects. `secrets` (base64 values by
    `<project>/<name>`) are set with the specs. A plan compares them with the stored values; it takes an empty one for
    a name only, unless the request `has_secret_values`. `lock` is the ID of the held deploy lock.

    `logins` are the caller's credentials by registry. A deploy stores one for a project only if an image cannot be
    pulled without it. `builds` tells a plan which images would be built first: the hash of their source by name. With
    `keep_images`, a service whose image name is unchanged keeps its pinned image.

    With a `ticket` from `POST /v1/deploy-tickets`, the deploy is rejected if a change that started later has committed.
    `host_binds` may replace the shipped mounts at their targets, so that an application can save its settings.
    `prune` does not remove the services in `keep`.
    `credentials` are values in the specs to mask and encrypt, in addition to those that the node recognizes.
    `copy` creates or changes a copy of another project. Its restrictions apply to every later deploy, also without it.
    With `rehearsal`, the deploy only begins an update, which applies the specs once they have worked on a copy.
    `variables` are stored with the specs, for deploys that lack them. `seeds` fill new project directories, by path.

    With the `digest` of a `plan`, the deploy is rejected unless it would still do what that plan showed. A deploy that
    does harm needs that, or `accepts_harm`.
    """

    specs: tuple[ServiceSpec, ...]
    request_id: RequestId | None = None
    prune: bool = False
    note: str = ""
    lock: str = ""
    secrets: dict[SecretId, bytes] = {}
    logins: dict[str, RegistryCredentials] = {}
    builds: dict[str, str] = {}
    keep_images: bool = False
    has_secret_values: bool = False
    host_binds: dict[ServiceId, tuple[MountSpec, ...]] = {}
    ticket: int = 0
    keep: tuple[ServiceId, ...] = ()
    credentials: Annotated[tuple[str, ...], msgspec.Meta(max_length=10_000)] = ()
    copy: CopyRequest | None = None
    rehearsal: RehearsalRequest | None = None
    variables: dict[ProjectName, ProjectVariables] = {}
    seeds: dict[str, Seed] = {}
    plan: str = ""
    accepts_harm: bool = False

    def __repr__(self) -> str:
        return f"DeployRequest({[spec.id for spec in self.specs]}, secrets {sorted(self.secrets)})"


class ChangeAction(enum.Enum):
    """Effect of a deploy on one service."""

    CREATE = "create"
    UPDATE = "update"
    REMOVE = "remove"
    NOTHING = "nothing"


class ServiceChange(_View, frozen=True):
    """The action applied to a service, and its resulting revision."""

    service: ServiceId
    action: ChangeAction
    revision: SpecRevision


class ChangeReply(_View, frozen=True):
    """A committed change. It is durable but may not have taken effect yet. A deploy lists its `project_copies`.

    A rehearsed deploy has changed no service yet, and has begun an `update` unless it would change nothing.
    """

    observation: Observation
    changes: tuple[ServiceChange, ...]
    warnings: tuple[str, ...] = ()
    project_copies: tuple[CopyView, ...] = ()
    update: UpdateView | None = None


class FieldChange(_View, frozen=True):
    """A changed spec field. `before` and `after` are JSON text, or empty if the field is absent."""

    key: str
    before: str
    after: str


class ScaleRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Sets the replica count."""

    replicas: int
    request_id: RequestId | None = None


class RollbackRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Rolls back to `revision`, by default the previous one. `plan` is the digest of a confirmed plan, if any."""

    revision: SpecRevision | None = None
    plan: str = ""
    request_id: RequestId | None = None


class RestartRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Replaces all replicas. If it `is_fresh`, the new ones lack the files that the old wrote outside their volumes."""

    is_fresh: bool = False
    request_id: RequestId | None = None


class ChangeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Body of a change without parameters (stop, start)."""

    request_id: RequestId | None = None


class RevisionView(_View, frozen=True):
    """One accepted version of a spec. `author` is the actor of the change, as in the audit log, if it had one.

    `was_rolled_out` means that a rollout of this spec is known to have completed.
    """

    revision: SpecRevision
    created_at_ms: WallMs
    cause: str
    workload: str
    replicas: int
    is_current: bool
    fields: tuple[FieldChange, ...] = ()
    image_digest: str = ""
    author: str = ""
    was_rolled_out: bool = False
    is_rollback: bool = False


class HistoryReply(_View, frozen=True):
    """A service's revisions, newest first. Each one's `fields` are its changes from the previous revision."""

    observation: Observation
    service: ServiceId
    revisions: tuple[RevisionView, ...]


class NodeSilence(_View, frozen=True):
    """A node that did not respond, so its data is missing. `age_ms` is the time since it was last seen."""

    node: NodeId
    name: str
    reason: str
    age_ms: int | None = None


class ReadyReply(_View, frozen=True):
    """Readiness propagation: `silent` nodes have not confirmed it, and this node lacks the `unknown` replicas."""

    observation: Observation
    silent: tuple[NodeSilence, ...] = ()
    unknown: tuple[AllocationId, ...] = ()


class EventsReply(_View, frozen=True):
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


class LogRecord(_View, frozen=True, omit_defaults=True):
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


class MountSpace(_View, frozen=True):
    """The file system behind the mount at `target`, which other mounts may share."""

    target: str
    size_bytes: int
    free_bytes: int


class StatsView(_View, frozen=True):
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


class StatsReply(_View, frozen=True):
    """Resource usage of replicas. `problem` is set on those that could not be measured."""

    observation: Observation
    stats: tuple[StatsView, ...]


class ImageBuild(msgspec.Struct, frozen=True, kw_only=True):
    """An image to build from a tar of its context and tag as `tag` on the node.

    `dockerfile` is a path in the tar and `target` a build stage, by default the last. `logins` are credentials for its
    base images, by registry. `project` selects stored logins and cache mounts. The node sets `is_confined` for a caller
    that is limited to projects, and with it the `registries` that the build may pull from besides the default.
    The deploy with the same `ticket` gets this image, even if another build takes its name. With a `claim`, the tar has
    only the entries that the node lacks; see `ContextClaim`.
    """

    tag: str
    dockerfile: str = "Dockerfile"
    target: str | None = None
    args: dict[str, str] = {}
    logins: dict[str, RegistryCredentials] = {}
    options: BuildOptions = BuildOptions()
    project: ProjectName | None = None
    is_confined: bool = False
    registries: tuple[str, ...] = ()
    ticket: int = 0
    claim: str = ""
