"""The frozen records that make up the state.

Records are immutable, and by convention so are the mappings in them. `apply` only replaces records, so a shallow copy
of the tables is a consistent view of the whole state.
"""

import enum

import msgspec

from consensus.state.repository_records import RepositoryRecord
from orca.model.allocation import Allocation, Phase
from orca.model.core_api_view import RolloutState, ServiceChange
from orca.model.event import Severity
from orca.model.ids import (
    AllocationId,
    ChannelName,
    LeaseEpoch,
    LeaseName,
    LogIndex,
    NodeId,
    ProjectName,
    SecretId,
    ServiceId,
    SilenceId,
    SpecRevision,
    StateRevision,
    TokenId,
    WebhookId,
)
from orca.model.node import NodeAddresses, NodeAvailability, Transport
from orca.model.rebalance_view import Rebalancing
from orca.model.roles_and_ca_states import ApiRole, AuthorityState, NodeRole
from orca.model.rollout_settings import DeployStrategy
from orca.model.spec import ServiceSpec
from orca.model.sso import SsoSettings
from orca.model.units import WallMs


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """A record in the state. Unknown fields are an error, never silently dropped.

    Records cannot form reference cycles, so `gc=False` spares the collector from tracking millions of them.
    """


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
    """One accepted version of a service's spec. For `secrets` (schema 3), see `secret_pins`.

    `cause` is text for users. Code asks `is_deploy` or `is_rollback`, which read `kind` (schema 5).
    `rotated_secrets` (schema 5) are the versions that it ran with until a rotation replaced them in `secrets`. Only a
    restore brings them back, because earlier data may need them. For `variables` (schema 7), see `handlers.variables`.
    """

    revision: SpecRevision
    spec: ServiceSpec
    template: str
    at_ms: WallMs
    cause: str
    actor: str = ""
    note: str = ""
    secrets: dict[str, SecretPin] = {}
    release: ReleaseStamp | None = None
    rotated_secrets: dict[str, SecretPin] = {}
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
    automatic rollback. `waits_for` is the service that must complete before a replica starts (`handlers.deploy_jobs`).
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


class ServiceRecord(Record, frozen=True, kw_only=True):
    """One service. `revisions` are those available for rollback, oldest first.

    The last one is the current revision. For `approved` and `home` (schema 3), see `approvals` and `host_ties`.
    `former_nodes` has schema 8.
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


def _hash_of(template: str) -> str:
    return template.partition("+")[0]


class RemovedSpec(Record, frozen=True, kw_only=True):
    """The revisions of a removed service that are still needed to stop its last allocations."""

    service: ServiceId
    revisions: tuple[RevisionRecord, ...]


class CertificateRecord(Record, frozen=True, kw_only=True):
    """A node certificate from the cluster CA: its serial and SHA-256 fingerprint, both in hex.

    `authority` is the fingerprint of the signing CA.
    """

    serial: str
    fingerprint: str
    not_after_ms: WallMs
    authority: str = ""


class DrainRecord(Record, frozen=True, kw_only=True):
    """The actor, time and reason of a cordon or drain. A drain stops waiting at `deadline_at_ms`."""

    since_ms: WallMs
    actor: str
    reason: str = ""
    deadline_at_ms: WallMs | None = None
    with_volumes: bool = False


class TunnelEndpoint(Record, frozen=True, kw_only=True):
    """Where a node accepts tunnel traffic: an IP address and a UDP port. `public_key` is WireGuard's, in base64."""

    transport: Transport
    host: str
    port: int
    public_key: str = ""


class NodeRecord(Record, frozen=True, kw_only=True):
    """A member of the cluster.

    `key` is the hex SHA-256 of its public key, and `wrap_key` the X25519 key that data keys are wrapped for; both are
    empty until reported. Only the listed `certificates` are valid, even if the cluster CA signed others. `labels` are
    set by operators, in addition to those in the node's configuration. `schema` is the latest that its release
    supports. `subnets` are the parts of the cluster network that are routed to it, through `tunnel` if it has one.
    Since schema 6, a node that `is_witness` votes and does nothing else.
    """

    id: NodeId
    name: str
    admitted_at_ms: WallMs
    role: NodeRole = NodeRole.MEMBER
    addresses: NodeAddresses = NodeAddresses()
    key: str = ""
    wrap_key: bytes = b""
    certificates: tuple[CertificateRecord, ...] = ()
    labels: dict[str, str] = {}
    availability: NodeAvailability = NodeAvailability.ACTIVE
    drain: DrainRecord | None = None
    schema: int = 1
    release: str = ""
    subnets: tuple[str, ...] = ()
    tunnel: TunnelEndpoint | None = None
    is_witness: bool = False


class RevokedNode(Record, frozen=True, kw_only=True):
    """A removed node, whose identity can never be admitted again."""

    id: NodeId
    name: str
    at_ms: WallMs
    actor: str
    reason: str = ""
    key: str = ""
    certificates: tuple[CertificateRecord, ...] = ()


class Redemption(Record, frozen=True, kw_only=True):
    """One use of a join token."""

    node: NodeId
    key: str
    at_ms: WallMs


class JoinTokenRecord(Record, frozen=True, kw_only=True):
    """A join token. Only the SHA-256 of its secret is stored. For `owner` (schema 6), see `sso_users`."""

    id: TokenId
    secret_hash: bytes
    role: NodeRole
    uses_left: int
    expires_at_ms: WallMs
    created_at_ms: WallMs
    created_by: str
    note: str = ""
    redeemed: tuple[Redemption, ...] = ()
    owner: str = ""


class ApiTokenRecord(Record, frozen=True, kw_only=True):
    """An API token. Only the SHA-256 of its secret is stored. Empty `projects` means all.

    With `user` (schema 5), it is a session of single sign-on. For `owner` (schema 6), see `sso_users`.
    """

    id: TokenId
    name: str
    secret_hash: bytes
    role: ApiRole
    created_at_ms: WallMs
    created_by: str
    projects: tuple[ProjectName, ...] = ()
    expires_at_ms: WallMs | None = None
    user: str = ""
    owner: str = ""

    def is_expired(self, now_ms: WallMs) -> bool:
        """Return whether the token's lifetime is over."""
        return self.expires_at_ms is not None and now_ms >= self.expires_at_ms


class SsoUserRecord(Record, frozen=True, kw_only=True):
    """A user of single sign-on, with the address and groups of their last sign-in.

    It outlasts their sessions, because their webhooks and approvals must not end when they sign out.
    For `issuer`, `subject` and `former_names` (schema 6), see `sso_users`.
    """

    principals: tuple[str, ...]
    signed_in_at_ms: WallMs
    issuer: str = ""
    subject: str = ""
    former_names: tuple[str, ...] = ()


class AuthorityRecord(Record, frozen=True, kw_only=True):
    """A certificate authority of the cluster.

    `fingerprint` is the hex SHA-256 of `certificate` (DER, self-signed). `sealed_key` is its private key, encrypted
    with data key `key_version`. `cross` is a certificate for the same key signed by the previous CA, so that a node
    that missed a rotation can trust the new one; the first CA has none.
    """

    fingerprint: str
    certificate: bytes
    sealed_key: bytes
    key_version: int
    created_at_ms: WallMs
    state: AuthorityState = AuthorityState.TRUSTED
    cross: bytes = b""


class DataKeyRecord(Record, frozen=True, kw_only=True):
    """A version of the key that encrypts secrets, wrapped for each node that may use it.

    `is_exposed` means that a removed node had access to it, so it must be rotated.
    """

    version: int
    created_at_ms: WallMs
    wrapped: dict[NodeId, bytes]
    is_exposed: bool = False


class SecretRecord(Record, frozen=True, kw_only=True):
    """An encrypted value. `version` is the state revision that set it, so it identifies the value.

    `is_deployed` (schema 3) means that the value came with a deploy.
    """

    id: SecretId
    version: StateRevision
    key_version: int
    ciphertext: bytes
    created_at_ms: WallMs
    updated_at_ms: WallMs
    updated_by: str
    is_deployed: bool = False

    @property
    def pin(self) -> SecretPin:
        """The reference to this version."""
        return SecretPin(secret=self.id, version=self.version)


class LockRecord(Record, frozen=True, kw_only=True):
    """A deploy lock on `project`. A deploy must present `id` to proceed."""

    id: str
    project: ProjectName
    holder: str
    since_ms: WallMs
    origin: str = ""
    note: str = ""
    expires_at_ms: WallMs | None = None


class DeployMark(Record, frozen=True, kw_only=True):
    """The latest `action` on a service, project or secret, and the log index at which it started."""

    ticket: int
    action: str
    actor: str = ""


class QuotaRecord(Record, frozen=True, kw_only=True):
    """Limits on the total resources of `project`; None means unlimited."""

    project: ProjectName
    cpu_milli: int | None = None
    memory_bytes: int | None = None
    copies: int | None = None


class AlertActionRecord(Record, frozen=True, kw_only=True):
    """An acknowledgement or resolution, valid until `ends_at_ms` or, if None, until the alert ends."""

    at_ms: WallMs
    actor: str
    reason: str = ""
    ends_at_ms: WallMs | None = None


class AlertMarkRecord(Record, frozen=True, kw_only=True):
    """The acknowledgement and resolution of `alert`."""

    alert: str
    acknowledged: AlertActionRecord | None = None
    resolved: AlertActionRecord | None = None


class SilenceRecord(Record, frozen=True, kw_only=True):
    """Suppresses notifications until `ends_at_ms` for alerts that match all non-empty fields."""

    id: SilenceId
    created_at_ms: WallMs
    created_by: str
    ends_at_ms: WallMs
    reason: str
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: NodeId | None = None
    rule: str = ""


class ChannelRecord(Record, frozen=True, kw_only=True):
    """A notification channel for alerts of at least `severity`. Its URL is the value of `secret`.

    `daily_at` is the time of its daily summary in `time_zone`, if it gets one. Both have schema 8.
    """

    name: ChannelName
    secret: SecretId
    severity: Severity
    created_at_ms: WallMs
    created_by: str
    project: ProjectName | None = None
    daily_at: str = ""
    time_zone: str = "UTC"


class NotificationState(Record, frozen=True, kw_only=True):
    """The content of a notification: the alert is firing, with its severity and start time, or has resolved."""

    is_firing: bool
    severity: Severity
    since_ms: WallMs


class NotificationClaim(Record, frozen=True, kw_only=True):
    """A claim to send a notification, taken by `node` at `at_ms`."""

    node: NodeId
    at_ms: WallMs
    state: NotificationState


class NotificationRecord(Record, frozen=True, kw_only=True):
    """The last notification delivered to `channel` for `alert`, and any pending claim."""

    channel: ChannelName
    alert: str
    told: NotificationState | None = None
    claim: NotificationClaim | None = None


def notification_key(channel: ChannelName, alert: str) -> str:
    """Return the table key for `channel` and `alert`. Channel names contain no spaces."""
    return f"{channel} {alert}"


class LeaseRecord(Record, frozen=True, kw_only=True):
    """A granted lease. Its times are on the lease clock, not wall time."""

    name: LeaseName
    epoch: LeaseEpoch
    node: NodeId
    holder: str
    ttl_ms: int
    renewed_clock_ms: int

    @property
    def expires_clock_ms(self) -> int:
        """The lease clock time from which it may be expired."""
        return self.renewed_clock_ms + self.ttl_ms


class AuditRecord(Record, frozen=True, kw_only=True):
    """An audit log entry. `result` is `ok` or an error code.

    `count` is the number of identical occurrences that it represents.
    """

    index: LogIndex
    at_ms: WallMs
    actor: str
    action: str
    subject: str
    result: str
    origin: str = ""
    message: str = ""
    count: int = 1


class ClusterSettings(Record, frozen=True, kw_only=True):
    """Cluster-wide settings. If `voters` is None, the count follows the cluster's size.

    `gossip_key_removals` is the number of removed nodes as of the last gossip key rotation for a removal. `is_moving`
    means that a rebalancing round is in progress, and `moved_at_ms` is when one last started, advanced or ended.
    `backup_recipient` is the age public key that backups are encrypted to, if any. `upgraded_at_ms` (schema 3) is when
    the schema was last raised. For `is_drill` (schema 4), see `consensus.state.drill`. `sso` (schema 5) is None while
    single sign-on is off. `dashboard_domain` (schema 6) is the name under which every ingress serves the API, if any.
    """

    name: str = ""
    voters: int | None = None
    gossip_key_version: int = 0
    gossip_key_removals: int = 0
    rebalancing: Rebalancing = Rebalancing.NEVER
    is_moving: bool = False
    moved_at_ms: WallMs | None = None
    backup_recipient: str = ""
    upgraded_at_ms: WallMs = WallMs(0)
    is_drill: bool = False
    sso: SsoSettings | None = None
    dashboard_domain: str = ""


class Outcome(Record, frozen=True, kw_only=True):
    """The result of a command. `error` is a code from `orca.errors`, or empty on success.

    `leases` are those that the proposer now holds, and `secrets` those that were set or removed.
    `ticket` is the result of `BeginDeploy`.
    """

    revision: StateRevision
    changes: tuple[ServiceChange, ...] = ()
    error: str = ""
    message: str = ""
    leases: tuple[LeaseRecord, ...] = ()
    secrets: tuple[SecretId, ...] = ()
    ticket: int = 0


class WebhookRecord(Record, frozen=True, kw_only=True):
    """A Git branch that is deployed to `project` whenever its host reports a change.

    The webhook arrives at `domain` and is authenticated with `secret`. Nodes fetch the branch with `credentials`. It
    has its creator's permissions: `projects`, or all if empty. `commit` is the last one deployed. `is_disabled`
    means that its creator has lost access (schema 2). For `owner` (schema 6), see `sso_users`.

    Since schema 7, it may deploy a `directory`, and check the branch every `poll_s`, for which it needs no `domain`.
    `head` is the last commit that it tried to deploy, with that deploy's `error` and `warnings`. `fingerprint` is the
    digest of the project's files in it. `fetch_error` is the obstacle since then, after which it tries again.
    """

    id: WebhookId
    project: ProjectName
    repository: str
    branch: str
    domain: str
    secret: SecretId
    created_at_ms: WallMs
    created_by: str
    credentials: SecretId | None = None
    projects: tuple[ProjectName, ...] = ()
    prune: bool = False
    commit: str = ""
    is_disabled: bool = False
    owner: str = ""
    rehearse: bool = False
    """Whether each of its deploys is an update. Since schema 6."""
    directory: str = ""
    poll_s: int = 0
    head: str = ""
    error: str = ""
    warnings: tuple[str, ...] = ()
    fingerprint: str = ""
    fetch_error: str = ""


class BackupClaim(Record, frozen=True, kw_only=True):
    """A backup of `volume` or the cluster that `node` started at `began_ms` and last confirmed at `seen_ms`."""

    node: NodeId
    began_ms: WallMs
    seen_ms: WallMs
    volume: str = ""


class BackupRecord(Record, frozen=True, kw_only=True):
    """A completed backup. `place` is a path on `node`, or the program that uploaded it."""

    at_ms: WallMs
    node: NodeId
    place: str
    size_bytes: int


class SavedVolume(Record, frozen=True, kw_only=True):
    """A volume's latest backup, and the error of the last attempt if it failed."""

    made: BackupRecord | None = None
    failure: str = ""


class BackupsRecord(Record, frozen=True, kw_only=True):
    """`plans` holds each participating node's backup interval in ms; backups have been enabled since `since_ms`.

    `made` lists recent cluster backups, oldest first, and `failure` is the error of the last attempt if it failed.
    `volumes` is keyed by `<project>/<name>@<node>`, ordered by last attempt.
    """

    plans: dict[NodeId, int] = msgspec.field(default_factory=dict)
    since_ms: WallMs = WallMs(0)
    claim: BackupClaim | None = None
    made: tuple[BackupRecord, ...] = ()
    failure: str = ""
    volumes: dict[str, SavedVolume] = msgspec.field(default_factory=dict)
    repository: RepositoryRecord | None = None

    @property
    def every_ms(self) -> int | None:
        """The shortest interval that any node requests, or None if none does."""
        return min(self.plans.values(), default=None)

    @property
    def due_at_ms(self) -> int | None:
        """The time the next backup is due (immediately for the first), or None if backups are disabled."""
        if self.every_ms is None:
            return None
        return max(self.since_ms, self.made[-1].at_ms + self.every_ms) if self.made else self.since_ms


class IssuerRecord(Record, frozen=True, kw_only=True):
    """The public CA, identified by its ACME directory URL. The user who set it agreed to its terms.

    `roots` (PEM) replace the host's trust store for the CA's HTTPS endpoint. `key_id` and `binding_secret` are for CAs
    that require external account binding (RFC 8555 §7.3.4).
    """

    directory: str
    agreed_at_ms: WallMs
    agreed_by: str
    contacts: tuple[str, ...] = ()
    roots: str = ""
    key_id: str = ""
    binding_secret: SecretId | None = None


class OrderClaim(Record, frozen=True, kw_only=True):
    """A claim on an order, held by `node` since `at_ms`."""

    node: NodeId
    at_ms: WallMs


class OrderRecord(Record, frozen=True, kw_only=True):
    """The status of the certificate for `domain`.

    The next order is due at `next_at_ms`. The current certificate, signed by `issuer`, expires at `until_ms`.
    `failures` counts consecutive failures; the last one was `failure`, at `failed_at_ms`.
    """

    domain: str
    next_at_ms: WallMs
    claim: OrderClaim | None = None
    issuer: str = ""
    until_ms: WallMs | None = None
    failures: int = 0
    failure: str = ""
    failed_at_ms: WallMs | None = None
