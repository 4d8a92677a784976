"""What a node shows of the cluster: the bodies of the HTTP API's answers and requests.

Every answer that speaks of state carries its observer and the age of what it saw,
because any node answers from what it knows.
"""

import enum

import msgspec

from orca.model.allocation import DesiredStatus, Endpoint, Phase, PrepareProgress
from orca.model.event import NodeEvent
from orca.model.holding import LeaseView, LockView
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
from orca.model.node import NodeAvailability, NodeFacts
from orca.model.registry import RegistryCredentials
from orca.model.spec import RouteSpec, RuntimeKind, ScheduleSpec, ServiceSpec
from orca.model.units import WallMs


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """A part of an answer; unknown keys are ignored, so that newer nodes may add some."""


class Observation(_View, frozen=True):
    """Who says so, when, and how old the newest of what it knows may be.

    `state_revision` is the last command of the log that this node has applied; `age_ms`
    is how long ago it last heard from the leader that there is no newer one (0 on the
    leader itself).
    """

    observer: NodeId
    at_ms: WallMs
    state_revision: StateRevision
    age_ms: int = 0


class RolloutState(enum.Enum):
    """How a service's newest revision is doing."""

    PROGRESSING = "progressing"
    AWAITING = "awaiting"
    """It stands beside the old revision, is healthy, and waits to be promoted."""
    COMPLETED = "completed"
    FAILED = "failed"


class AllocationView(_View, frozen=True):
    """One copy: what was decided and what its node last saw of it.

    `silent_ms`: its node does not answer, and was last heard of so long ago: what is said here is of then. `fence` is
    the number of the lease that a singleton's copy has.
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


class RolloutView(_View, frozen=True):
    """The rollout of `revision`: its state, and in words what it waits for or died of.

    `is_way_back`: the cluster itself went back to it, because the revision before had failed; `message` says why.
    `waits_for`: the service, a job of the rollout or the one that the job belongs to, that has to be complete first.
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
    """One service with its copies. `workload` is the image, or the module's name.

    One that `sleeps` has no copies until somebody asks for it. It can be rolled back to `earlier_revisions`.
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
    """A replica cannot start until a volume is restored or given up; `blocked` names it."""


class ServicesReply(_View, frozen=True):
    """All services, by id."""

    observation: Observation
    services: tuple[ServiceView, ...]


class ServiceReply(_View, frozen=True):
    """One service and the spec that it runs."""

    observation: Observation
    service: ServiceView
    spec: ServiceSpec


class AllocationsReply(_View, frozen=True):
    """Copies, by service and slot."""

    observation: Observation
    allocations: tuple[AllocationView, ...]


class IngressView(_View, frozen=True):
    """Where this node's proxy listens, and why not where it was asked to."""

    host: str
    port: int
    note: str = ""
    scheme: str = "http"


class NodeView(_View, frozen=True):
    """A node as itself or its peers know it; only the node itself tells when it started and where it listens."""

    facts: NodeFacts
    is_leader: bool
    allocations: int
    started_at_ms: WallMs | None = None
    api: str = ""
    ingress: tuple[IngressView, ...] = ()
    data_dir: str = ""
    availability: NodeAvailability = NodeAvailability.ACTIVE


class StatusReply(_View, frozen=True):
    """The whole cluster at a glance."""

    observation: Observation
    cluster: ClusterId
    leader: NodeId | None
    nodes: tuple[NodeView, ...]
    services: tuple[ServiceView, ...]
    locks: tuple[LockView, ...] = ()


class DeployRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """Specs to put, all or none.

    A spec that equals the running one changes nothing. `request_id` makes a retry safe.
    Contents that the specs name by digest must be on the node (`PUT /v1/blobs/…`).
    With `prune` the services of the named projects that are not in `specs` are removed.
    `secrets` (base64 of the values, by `<project>/<name>`) are set before the specs are put; a plan
    looks at their names only. `lock` is the id of the deploy lock that this is done under.

    `logins` are the caller's credentials by registry. A deploy stores one for a project only if an image cannot be
    pulled without it. `builds` tells a plan which images would be built first: the hash of their source by name.
    With `keep_images`, a service whose image name is unchanged keeps its pinned image.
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

    def __repr__(self) -> str:
        return f"DeployRequest({[spec.id for spec in self.specs]}, secrets {sorted(self.secrets)})"


class ChangeAction(enum.Enum):
    """What a deploy does, or would do, to one service."""

    CREATE = "create"
    UPDATE = "update"
    REMOVE = "remove"
    NOTHING = "nothing"


class ServiceChange(_View, frozen=True):
    """What was done to one service and the revision that it is at now."""

    service: ServiceId
    action: ChangeAction
    revision: SpecRevision


class ChangeReply(_View, frozen=True):
    """A change that is committed: it will survive, though it may not be carried out yet."""

    observation: Observation
    changes: tuple[ServiceChange, ...]
    warnings: tuple[str, ...] = ()


class FieldChange(_View, frozen=True):
    """One field of a spec; `before` and `after` are JSON texts, empty where there is none."""

    key: str
    before: str
    after: str


class ScaleRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How many copies are wanted."""

    replicas: int
    request_id: RequestId | None = None


class RollbackRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Go back to `revision`; None is the one before the present one."""

    revision: SpecRevision | None = None
    request_id: RequestId | None = None


class ChangeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The body of a change that needs no more words (stop, start, restart)."""

    request_id: RequestId | None = None


class RevisionView(_View, frozen=True):
    """One accepted version of a spec."""

    revision: SpecRevision
    created_at_ms: WallMs
    cause: str
    workload: str
    replicas: int
    is_current: bool
    fields: tuple[FieldChange, ...] = ()
    image_digest: str = ""


class HistoryReply(_View, frozen=True):
    """A service's revisions, newest first; `fields` is what each changed against the one before."""

    observation: Observation
    service: ServiceId
    revisions: tuple[RevisionView, ...]


class NodeSilence(_View, frozen=True):
    """A node that did not answer, so its part is missing; `age_ms`: how long ago it was last heard of."""

    node: NodeId
    name: str
    reason: str
    age_ms: int | None = None


class ReadyReply(_View, frozen=True):
    """Who does not yet send requests to all ready copies: `silent` nodes, and `unknown` copies of the node asked."""

    observation: Observation
    silent: tuple[NodeSilence, ...] = ()
    unknown: tuple[AllocationId, ...] = ()


class EventsReply(_View, frozen=True):
    """Events, oldest first; ask again with `after` = `last_sequence`.

    Of all nodes: `earlier` gives the page before this one (empty: there is none), `later` what follows.
    `standing`, where asked for: the events that alerts rest on, however old; some may be in the page, too.
    """

    observation: Observation
    events: tuple[NodeEvent, ...]
    last_sequence: int
    earlier: str = ""
    later: str = ""
    silent: tuple[NodeSilence, ...] = ()
    standing: tuple[NodeEvent, ...] = ()


class LogRecord(_View, frozen=True):
    """One line of one copy's output."""

    service: ServiceId
    allocation: AllocationId
    slot: int
    at_ms: WallMs
    stream: str
    text: str


class StatsView(_View, frozen=True):
    """What one copy uses. `cpu_milli` is thousandths of a core over the last interval."""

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


class StatsReply(_View, frozen=True):
    """What copies use; `problem` is set on those that could not be asked."""

    observation: Observation
    stats: tuple[StatsView, ...]


class ImageBuild(msgspec.Struct, frozen=True, kw_only=True):
    """An image to build from a tar of its directory, tagged `tag` on the node.

    `dockerfile` is a path inside the tar, `target` a stage of it (None: the last one). `logins` are credentials
    for its base images, by registry.
    """

    tag: str
    dockerfile: str = "Dockerfile"
    target: str | None = None
    args: dict[str, str] = {}
    logins: dict[str, RegistryCredentials] = {}
