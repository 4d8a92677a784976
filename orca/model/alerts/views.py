"""Alerts, with their evidence, possible causes, acknowledgements and silences."""

import enum
from collections.abc import Collection

import msgspec

from orca.model.alerts.incident_evidence import CitedSentence, RecentChange, ReportItem
from orca.model.alerts.remedies import CauseFix
from orca.model.events import Severity
from orca.model.ids import (
    ChannelName,
    NodeId,
    ProjectName,
    RequestId,
    ServiceId,
    SilenceId,
    SpecRevision,
    split_service_id,
)
from orca.model.observation import NodeSilence, Observation
from orca.model.open_enum import OpenEnum, is_known
from orca.model.units import WallMs


class AlertRule(OpenEnum):
    """The rule that raised an alert. The names are stable."""

    CRASH_LOOP = "crash-loop"
    OUT_OF_MEMORY = "out-of-memory"
    START_FAILED = "start-failed"
    UNHEALTHY = "unhealthy"
    ROLLOUT_FAILED = "rollout-failed"
    COPY_FAILED = "copy-failed"
    RUNTIME_DOWN = "runtime-down"
    STORE_FULL = "store-full"
    NODE_SUSPECT = "node-suspect"
    NODE_FAILED = "node-failed"
    NODE_FLAPPING = "node-flapping"
    NODE_CLONED = "node-cloned"
    CHANGES_DISCARDED = "changes-discarded"
    MEMORY_PRESSURE = "memory-pressure"
    ERROR_SURGE = "error-surge"
    SLOW_ANSWERS = "slow-answers"
    QUEUE_FULL = "queue-full"
    REQUESTS_REJECTED = "requests-rejected"
    WORK_STALLED = "work-stalled"
    SERVER_EXITED = "server-exited"
    LEFT_STOPPED = "left-stopped"
    NODE_MEMORY = "node-memory"
    DISK_PRESSURE = "disk-pressure"
    STORE_PRESSURE = "store-pressure"
    CLOCK_SKEW = "clock-skew"
    CERTIFICATE_ENDS = "certificate-ends"
    PART_FAILED = "part-failed"
    GPU_FAULT = "gpu-fault"
    GPU_HEAT = "gpu-heat"
    GPU_MEMORY = "gpu-memory"
    ADDRESS_FAILED = "address-failed"
    CERTIFICATE_REFUSED = "certificate-refused"
    WEBHOOK_FAILED = "webhook-failed"
    QUORUM_AT_RISK = "quorum-at-risk"
    BACKUP_OVERDUE = "backup-overdue"
    GOSSIP_SLOW = "gossip-slow"
    GOSSIP_FALSE_POSITIVES = "gossip-false-positives"
    SCALE_LIMIT = "scale-limit"
    VOLUME_LOST = "volume-lost"
    STANDBY_STALE = "standby-stale"
    DATABASE_DOWN = "database-down"
    DATABASE_DEGRADED = "database-degraded"
    DATABASE_UNMONITORED = "database-unmonitored"
    FAILOVER_DOWN = "failover-down"
    FAILOVER_DEGRADED = "failover-degraded"
    FAILOVER_SLOW = "failover-slow"
    RELAY_FULL = "relay-full"
    RESTORE_STALLED = "restore-stalled"
    UPDATE_FAILED = "update-failed"
    RUN_OVERDUE = "run-overdue"
    RUN_TIMED_OUT = "run-timed-out"
    SERVICE_BLOCKED = "service-blocked"
    TUNNEL_DOWN = "tunnel-down"
    FIREWALL_BROKEN = "firewall-broken"
    SINGLE_COPY = "single-copy"
    NODE_UNDIALABLE = "node-undialable"
    NO_SUBNET = "no-subnet"
    CA_EXPIRES = "ca-expires"
    OWN = "own"
    """A custom rule."""


class AlertState(enum.Enum):
    """Whether an alert is still firing."""

    FIRING = "firing"
    RESOLVED = "resolved"


class CauseKind(OpenEnum):
    """The category of a possible cause. The names are stable."""

    APPLICATION_ERROR = "application-error"
    AUTHENTICATION = "authentication"
    CERTIFICATE = "certificate"
    CONNECTION_LIMIT = "connection-limit"
    CORRUPT_DATA = "corrupt-data"
    CPU_LIMIT = "cpu-limit"
    DEPENDENCY_DOWN = "dependency-down"
    """A service of this cluster that it needs is stopped, removed or has no ready replica."""
    DEPENDENCY_UNREACHABLE = "dependency-unreachable"
    """Nothing accepts connections at the address or port that it uses."""
    DISK_FULL = "disk-full"
    ENGINE_DOWN = "engine-down"
    EXITS_NORMALLY = "exits-normally"
    HEALTH_CHECK = "health-check"
    """The program works, but its health check has a wrong path, port or command."""
    IMAGE_NOT_FOUND = "image-not-found"
    INVALID_CONFIG = "invalid-config"
    LOCKED = "locked"
    LOOPBACK_LISTENER = "loopback-listener"
    MISSING_FILE = "missing-file"
    MISSING_LIBRARY = "missing-library"
    MISSING_SECRET = "missing-secret"  # noqa: S105
    MISSING_SETTING = "missing-setting"
    NETWORK_BLOCKED = "network-blocked"
    """Containers cannot reach another node, although that node is alive."""
    NODE_DOWN = "node-down"
    OPEN_FILES_LIMIT = "open-files-limit"
    OTHER = "other"
    OUT_OF_MEMORY = "out-of-memory"
    PERMISSION_DENIED = "permission-denied"
    PORT_IN_USE = "port-in-use"
    PROCESS_LIMIT = "process-limit"
    REGISTRY_DENIED = "registry-denied"
    REGISTRY_UNREACHABLE = "registry-unreachable"
    REPLICATION = "replication"
    """Orca holds its responses until a standby has their writes, and that is slow or fails."""
    SCHEMA_MISMATCH = "schema-mismatch"
    TIMEOUT = "timeout"
    UNKNOWN_HOST = "unknown-host"
    WRONG_ARCHITECTURE = "wrong-architecture"
    WRONG_PORT = "wrong-port"
    """The program listens on another port than its spec says."""


class PossibleCause(msgspec.Struct, frozen=True, kw_only=True):
    """A possible cause, its supporting evidence (`because`), and a command to check or fix it.

    It is only a guess unless it `is_observed`. `fix` says what the command changes, and is null if it only shows
    something. `advice` says what to do if this is the cause.
    """

    cause: str
    because: str
    command: str
    kind: CauseKind = CauseKind.OTHER
    fix: CauseFix | None = None
    is_observed: bool = False
    advice: str = ""

    def fixed_by(self, fix: CauseFix) -> PossibleCause:
        """Return the same cause with the command of `fix`."""
        return msgspec.structs.replace(self, command=fix.command, fix=fix)


class EvidenceKind(OpenEnum):
    """The source of a piece of evidence."""

    LOG = "log"
    RUNTIME = "runtime"
    HEALTH_CHECK = "health-check"
    CHANGE = "change"
    DEPENDENCY = "dependency"
    LISTENER = "listener"
    IMAGE = "image"
    LIMIT = "limit"


class Evidence(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One observation behind a diagnosis. `text` may quote program output, without known secrets.

    A log entry has its `line` and the service that it was `logged_by`. With `is_gap`, it says what could not be read.
    """

    kind: EvidenceKind
    text: str
    logged_by: str = ""
    line: str = ""
    is_gap: bool = False


class TimelineEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One step of an incident: a change, a failure or a recovery."""

    at_ms: WallMs
    text: str


class SummaryAuthor(enum.Enum):
    """What wrote a summary."""

    TEMPLATE = "template"
    MODEL = "model"


class AlertSummary(msgspec.Struct, frozen=True, kw_only=True):
    """The rules' finding: what fails and for whom, what it logs and what changed before, then the next step.

    `is_pending` means that a model is still writing the alert's `prose`. `model` and `note` are always empty.
    """

    text: str
    by: SummaryAuthor
    model: str = ""
    note: str = ""
    is_pending: bool = False


class RankedBy(enum.Enum):
    """What put the first cause first."""

    RULES = "rules"
    WORDS = "words"
    """It is a guess, such as from keywords in the workload's logs."""
    MODEL = "model"
    """No longer used."""


class CauseRanking(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Ranking method for the possible causes. `note` is always empty."""

    by: RankedBy
    note: str = ""


class AlertProse(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What `model` wrote: a summary of Orca's facts, or a guess at a cause.

    `note` says why there is no `text`. `sentences` has the same text. The other fields are no longer set.
    """

    model: str
    text: str = ""
    note: str = ""
    sentences: tuple[CitedSentence, ...] = ()
    is_cause_unknown: bool = False
    lines: tuple[ReportItem, ...] = ()
    has_nothing_to_add: bool = False

    @classmethod
    def of(cls, model: str, text: str) -> AlertProse:
        """Return a text that may be shown."""
        return cls(model=model, text=text, sentences=(CitedSentence(text=text, evidence=()),))

    @property
    def label(self) -> str:
        """The words that stand before a summary wherever it is shown."""
        return f"Summary by the model {self.model}"


class Overview(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A summary across alerts. `prose` has its `facts` in a model's words, once it is no longer `is_pending`."""

    headline: str
    facts: tuple[str, ...] = ()
    prose: AlertProse | None = None
    is_pending: bool = False


class AlertImpact(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What an incident does to users now. `text` says it in complete sentences.

    `failed_share` (0 to 1) is the share of recent requests that failed, over all nodes, or null without requests.
    `slow_share` is that of the slow ones. Both are rounded as in `text`, and describe the service that suffers most.
    `failing_paths` has the paths that failed most often. Clients chose them, so they are untrusted text.
    `serving_revision` is the old revision that still serves after a deploy failed. `is_down` means that a service has
    no ready replica, and `is_running_again` that the failing one has been ready for a minute since it last failed.
    """

    text: str
    failed_share: float | None = None
    slow_share: float = 0.0
    is_down: bool = False
    failing_paths: tuple[str, ...] = ()
    serving_revision: SpecRevision | None = None
    is_running_again: bool = False


class AlertDeed(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An acknowledgement or manual resolution. It lasts until `ends_at_ms` or, if null, until the alert resolves."""

    by: str
    at_ms: WallMs
    reason: str = ""
    ends_at_ms: WallMs | None = None


class SilenceView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Suppresses notifications until `ends_at_ms` for alerts that match all fields that are set."""

    id: SilenceId
    by: str
    since_ms: WallMs
    ends_at_ms: WallMs
    reason: str
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: NodeId | None = None
    node_name: str = ""
    rule: str = ""


class EarlierRun(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An earlier occurrence of an alert. `change` is the service change that preceded its resolution, if any."""

    alert: str
    since_ms: WallMs
    until_ms: WallMs
    change: str = ""


class AlertView(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An alert. `id` combines the rule and the subject, so a recurrence has the same ID.

    `facts` are statements derived from events. `quotes` are event messages with control characters and likely secrets
    removed. `causes` are ordered by likelihood. `nodes` are the affected nodes. `stands_for` lists alerts that are
    hidden because this one causes them. `resolved_by` is set after a manual resolution with no new events since. `told`
    lists the notified channels. `change` is as in `EarlierRun`. `earlier` lists previous occurrences.

    A firing alert has a `summary` and `evidence`. The incident started in `root_service` or, if a host, its engine,
    its disk or its network failed, in the node named `root_node`. `affected` are the services that fail because of it,
    and `timeline` is oldest first. `is_recovering` means that the cause has ended and only its symptoms remain.
    `impact` is null if the alert is resolved or no effect on users is known. `next_step` is the summary's advice.
    `changes` are the recent ones in the project, the most suspect first. `failure` is the decisive error or symptom.
    `prose` is a model's summary, once it is written.

    `output` (replica log lines, most relevant first), `ranking` and `explanation` (the guess of the model in
    `[ai.summary]`) appear only in `GET /v1/alerts/causes`.
    """

    id: str
    rule: AlertRule
    severity: Severity
    state: AlertState
    subject: str
    since_ms: WallMs
    last_ms: WallMs
    facts: tuple[str, ...]
    quotes: tuple[str, ...] = ()
    causes: tuple[PossibleCause, ...] = ()
    service: ServiceId | None = None
    node: NodeId | None = None
    resolved_at_ms: WallMs | None = None
    nodes: tuple[NodeId, ...] = ()
    stands_for: tuple[str, ...] = ()
    acknowledged: AlertDeed | None = None
    resolved_by: AlertDeed | None = None
    silence: SilenceView | None = None
    told: tuple[ChannelName, ...] = ()
    change: str = ""
    earlier: tuple[EarlierRun, ...] = ()
    output: tuple[str, ...] = ()
    prose: AlertProse | None = None
    summary: AlertSummary | None = None
    evidence: tuple[Evidence, ...] = ()
    root_service: ServiceId | None = None
    affected: tuple[ServiceId, ...] = ()
    root_node: str = ""
    timeline: tuple[TimelineEntry, ...] = ()
    is_recovering: bool = False
    impact: AlertImpact | None = None
    next_step: str = ""
    changes: tuple[RecentChange, ...] = ()
    failure: str = ""
    ranking: CauseRanking | None = None
    explanation: AlertProse | None = None

    @property
    def observed_cause(self) -> PossibleCause | None:
        """The cause, if Orca has observed it. No other may be stated as one, or be the reason for an action."""
        return self.causes[0] if self.causes and self.causes[0].is_observed else None

    @property
    def blamed_change(self) -> RecentChange | None:
        """The change that the evidence points to."""
        return next((change for change in self.changes if change.is_blamed), None)

    @property
    def services(self) -> tuple[ServiceId, ...]:
        """Every service that is part of the incident."""
        return tuple(dict.fromkeys(one for one in (self.service, self.root_service, *self.affected) if one))

    @property
    def projects(self) -> frozenset[ProjectName]:
        """The projects of `services`."""
        return frozenset(split_service_id(one)[0] for one in self.services)

    def is_within(self, projects: Collection[ProjectName]) -> bool:
        """Return whether the incident involves no project other than `projects`."""
        return self.projects.issubset(projects)

    @property
    def headline(self) -> str:
        """The rules' finding, or else the first fact and the impact."""
        if self.summary is not None:
            return self.summary.text
        return self.facts[0] if self.impact is None else f"{self.facts[0]} {self.impact.text}"


class AlertCausesReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An alert with its replicas' log output. `silent` lists nodes that did not respond."""

    observation: Observation
    alert: AlertView
    silent: tuple[NodeSilence, ...] = ()


class DiagnosisReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Why a service fails, with the fields of `AlertView`. `summary` is null if nothing is failing.

    `alert` is the ID of the firing alert, if there is one yet.
    """

    observation: Observation
    summary: AlertSummary | None = None
    causes: tuple[PossibleCause, ...] = ()
    evidence: tuple[Evidence, ...] = ()
    root_service: ServiceId | None = None
    alert: str = ""


class AlertsReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Firing alerts by impact, then resolved ones. Those resolved before `looked_from_ms` may be missing.

    `overview` summarizes the firing ones.
    """

    observation: Observation
    alerts: tuple[AlertView, ...]
    looked_from_ms: WallMs | None = None
    silent: tuple[NodeSilence, ...] = ()
    overview: Overview | None = None


class RuleView(msgspec.Struct, frozen=True, kw_only=True):
    """Description of a rule: when it fires, when it resolves, and which rules suppress it."""

    rule: AlertRule
    severity: Severity
    fires: str
    ends: str
    hidden_by: tuple[AlertRule, ...] = ()


class RulesReply(msgspec.Struct, frozen=True, kw_only=True):
    """All built-in alert rules."""

    rules: tuple[RuleView, ...]


class SilencesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The active silences or, after a change, the silence that was created or ended."""

    observation: Observation
    silences: tuple[SilenceView, ...] = ()


class AcknowledgeRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Acknowledges `alerts` (IDs) for at most `ttl_s` or, if null, until they resolve."""

    alerts: tuple[str, ...]
    reason: str = ""
    ttl_s: float | None = None
    request_id: RequestId | None = None


class ResolveRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Marks `alerts` (IDs) as resolved. New events fire them again."""

    alerts: tuple[str, ...]
    reason: str = ""
    request_id: RequestId | None = None


class SilenceRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Suppresses notifications for `ttl_s` for alerts that match all given fields. `node` is a name or ID."""

    reason: str
    ttl_s: float
    service: ServiceId | None = None
    project: ProjectName | None = None
    node: str = ""
    rule: AlertRule | None = None
    request_id: RequestId | None = None

    def __post_init__(self) -> None:
        if self.rule is not None and not is_known(self.rule):
            raise ValueError(f"unknown alert rule {self.rule.value[:80]!r}; `orca alerts rules` lists them")
