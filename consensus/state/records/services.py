"""Records of services: their revisions, releases, rollouts and jobs."""

import enum
from typing import Final

import msgspec

from consensus.state.records.base import Record
from orca.model.ids import AllocationId, NodeId, SecretId, ServiceId, SpecRevision, StateRevision
from orca.model.replicas.allocation import Allocation, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

RESTART_MARK: Final = "+restart-"


class SecretPin(Record, frozen=True, kw_only=True):
    """One version of a secret."""

    secret: SecretId
    version: StateRevision

    @property
    def key(self) -> str:
        """The key in `ClusterState.secret_versions`."""
        return f"{self.secret}@{self.version}"


class ReleaseRecord(Record, frozen=True, kw_only=True):
    """The last release of a project; see `releases`. Since schema 4.

    `removed` has the first services that its deploy pruned. If it is a rollback, `stopped` has the working services
    that it stopped, and `started` those that it started again.
    """

    number: int
    removed: tuple[ServiceId, ...] = ()
    stopped: tuple[ServiceId, ...] = ()
    started: tuple[ServiceId, ...] = ()


class ReleaseStamp(Record, frozen=True, kw_only=True):
    """The release of a revision, the revision that undoes it, and the digests of its build contexts. Since schema 4.

    `completed_at_ms` is when the service first ran nothing else. Before that, its data may not have been migrated.
    """

    number: int
    previous: SpecRevision | None = None
    contexts: tuple[str, ...] = ()
    completed_at_ms: WallMs | None = None


class RevisionKind(enum.Enum):
    """The change that made a revision. A restore is a rollback; restarts, scaling and new secrets are `OTHER`."""

    DEPLOY = "deploy"
    ROLLBACK = "rollback"
    OTHER = "other"


class RevisionRecord(Record, frozen=True, kw_only=True):
    """One accepted version of a service's spec. For `secrets` (schema 3), see `queries.secrets.pins`.

    `cause` is text for users. Code asks `is_deploy` or `is_rollback`, which read `kind` (schema 5).
    `rotated_secrets` (schema 5) are the versions that it ran with until a rotation replaced them in `secrets`. Only a
    restore brings them back, because earlier data may need them. For `variables` (schema 7), see
    `handlers.deploys.variables`.
    """

    revision: SpecRevision
    spec: ServiceSpec
    template: str
    at_ms: WallMs
    cause: str
    actor: str = ""
    note: str = ""
    secrets: dict[str, SecretPin] = msgspec.field(default_factory=dict)
    release: ReleaseStamp | None = None
    rotated_secrets: dict[str, SecretPin] = msgspec.field(default_factory=dict)
    kind: RevisionKind | None = None
    variables: SecretPin | None = None

    @property
    def is_deploy(self) -> bool:
        """Whether a deploy made it."""
        return (self.kind or _kind_before_schema_5(self.cause)) is RevisionKind.DEPLOY

    @property
    def is_rollback(self) -> bool:
        """Whether it returns to an earlier revision."""
        return (self.kind or _kind_before_schema_5(self.cause)) is RevisionKind.ROLLBACK

    @property
    def pins(self) -> tuple[SecretPin, ...]:
        """All versions of secrets that must be kept for it."""
        variables = () if self.variables is None else (self.variables,)
        return (*self.secrets.values(), *self.rotated_secrets.values(), *variables)


def _kind_before_schema_5(cause: str) -> RevisionKind:
    """Return the kind of a revision that was stored without one, from the texts that were written until then."""
    if cause.startswith(("rollback to ", "automatic rollback to ")):
        return RevisionKind.ROLLBACK
    return RevisionKind.DEPLOY if cause == "deploy" else RevisionKind.OTHER


class RolloutRecord(Record, frozen=True, kw_only=True):
    """The rollout status of the latest revision, as last recorded by the leader.

    `healthy` is the highest number of healthy new replicas so far; each increase extends `deadline_at_ms`. `base` is
    the last complete revision. `promoted_at_ms` is when a staged revision was promoted. `is_way_back` marks an
    automatic rollback. `waits_for` is the service that must complete before a replica starts (`handlers.deploys.jobs`).
    `step` is the number of completed canary steps. For `upcoming` (schema 3), see `scheduler.upcoming_replicas`.
    `is_base_intact` (schema 3) means that `base` was neither stopped nor rolled back, and nothing newer was placed.
    `then_waits_for` (schema 4) has further pre-deploy jobs, of the services that this one follows.
    """

    revision: SpecRevision
    state: RolloutState
    started_at_ms: WallMs
    deadline_at_ms: WallMs
    healthy: int = 0
    message: str = ""
    ended_at_ms: WallMs | None = None
    base: SpecRevision | None = None
    promoted_at_ms: WallMs | None = None
    is_paused: bool = False
    is_way_back: bool = False
    waits_for: ServiceId | None = None
    step: int = 0
    upcoming: tuple[Allocation, ...] = ()
    is_base_intact: bool = False
    then_waits_for: tuple[ServiceId, ...] = ()

    @property
    def awaited(self) -> tuple[ServiceId, ...]:
        """Everything that must complete before a replica starts. The service's own job comes first."""
        return () if self.waits_for is None else (self.waits_for, *self.then_waits_for)


class MaintenanceRecord(Record, frozen=True, kw_only=True):
    """The start, actor and message of a service's maintenance mode."""

    since_ms: WallMs
    actor: str
    message: str = ""


class ScalingRecord(Record, frozen=True, kw_only=True):
    """The reason for an autoscaled service's replica count.

    `actor` is set after a manual change. `wanted` is the unconstrained count, and `limit` what prevents it.
    """

    at_ms: WallMs
    reason: str
    actor: str = ""
    wanted: int = 0
    limit: str = ""


class JobResult(Record, frozen=True, kw_only=True):
    """How the replica in `slot` ended; see `consensus.scheduler.job_results`. Since schema 3."""

    allocation: AllocationId
    slot: int
    template: str
    phase: Phase
    at_ms: WallMs
    exit_code: int | None = None


class FormerNodes(Record, frozen=True, kw_only=True):
    """The nodes on which replicas with the container `key` have run; see `succession`."""

    key: str
    nodes: tuple[NodeId, ...]


class KeptContainer(Record, frozen=True, kw_only=True):
    """The stopped container of a `replica` that the state forgot at `at_ms`; see `kept_containers`. Since schema 9."""

    replica: Allocation
    at_ms: WallMs


class ServiceRecord(Record, frozen=True, kw_only=True):
    """One service. `revisions` are those available for rollback, oldest first.

    The last one is the current revision. For `approved` and `home` (schema 3), see `approvals` and `host_ties`.
    `former_nodes` has schema 8, and `kept` schema 9.
    """

    id: ServiceId
    created_at_ms: WallMs
    updated_at_ms: WallMs
    revisions: tuple[RevisionRecord, ...]
    rollout: RolloutRecord
    is_stopped: bool = False
    maintenance: MaintenanceRecord | None = None
    scaling: ScalingRecord | None = None
    approved: tuple[str, ...] = ()
    results: tuple[JobResult, ...] = ()
    home: NodeId | None = None
    former_nodes: FormerNodes | None = None
    kept: tuple[KeptContainer, ...] = ()

    @property
    def current(self) -> RevisionRecord:
        """The current revision."""
        return self.revisions[-1]

    @property
    def spec(self) -> ServiceSpec:
        """The current spec."""
        return self.revisions[-1].spec

    @property
    def replicas(self) -> int:
        """The desired replica count. A scheduled service has none; its runs are separate jobs."""
        return 0 if self.is_stopped or self.spec.schedule is not None else self.spec.instances

    @property
    def sleeps(self) -> bool:
        """Whether the service is scaled to zero until a request arrives."""
        scale = self.spec.scale
        return scale is not None and scale.may_sleep and not self.spec.replicas and not self.is_stopped

    @property
    def base(self) -> RevisionRecord | None:
        """The last complete revision, if its template differs from the current one."""
        base = None if self.rollout.base is None else self.find(self.rollout.base)
        return None if base is None or base.template == self.current.template else base

    @property
    def is_restarting(self) -> bool:
        """Whether an unfinished rollout only restarts the containers of the last complete one."""
        base = None if self.rollout.state is RolloutState.COMPLETED else self.base
        return base is not None and container_key(base.template) == container_key(self.current.template)

    @property
    def runnable(self) -> RevisionRecord | None:
        """The revision that a scheduled run uses: the base, if any, while the current one waits for a job."""
        return self.base if self.rollout.waits_for is not None and self.current.release is not None else self.current

    @property
    def is_staged(self) -> bool:
        """Whether the current revision runs alongside the previous one and is not yet promoted.

        This includes a revision that is waiting for its pre-deploy job and has no replicas yet.
        """
        spec, base = self.spec, self.base
        if base is None or not self.replicas or self.rollout.promoted_at_ms is not None:
            return False
        # A restart or secret change runs the same spec, so it is not staged.
        is_afresh = _hash_of(base.template) == _hash_of(self.current.template)
        if self.rollout.waits_for is None and (spec.deploy.strategy is DeployStrategy.ROLLING or is_afresh):
            return False
        return all(one.replicas and not (one.is_job or one.is_global) for one in (base.spec, spec))

    def find(self, revision: SpecRevision) -> RevisionRecord | None:
        """Return the record of `revision`, or None if it is not kept."""
        for record in reversed(self.revisions):  # usually the latest; called twice per placement
            if record.revision == revision:
                return record
        return None


def container_key(template: str) -> str:
    """Return the part of a template that a restart does not change."""
    return template.partition(RESTART_MARK)[0]


def _hash_of(template: str) -> str:
    return template.partition("+")[0]


class RemovedSpec(Record, frozen=True, kw_only=True):
    """The revisions of a removed service that are still needed to stop its last allocations.

    Since schema 9, it has the time that the service's address derives from, and all the services that it `needs`.
    """

    service: ServiceId
    revisions: tuple[RevisionRecord, ...]
    created_at_ms: WallMs | None = None
    needs: tuple[ServiceId, ...] = ()
