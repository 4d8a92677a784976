"""Events about services, allocations and nodes."""

import enum

import msgspec

from orca.model.ids import AllocationId, LogIndex, NodeId, ServiceId, SpecRevision
from orca.model.open_enum import OpenEnum
from orca.model.units import WallMs


class EventKind(OpenEnum):
    """The type of an event. Names and values are stable: they appear in the API and in fingerprints."""

    SERVICE_DEPLOYED = "service.deployed"
    SERVICE_SCALED = "service.scaled"
    SCALE_LIMITED = "scale.limited"
    SCALE_SETTLED = "scale.settled"
    SERVICE_STOPPED = "service.stopped"
    SERVICE_STARTED = "service.started"
    SERVICE_RESTARTED = "service.restarted"
    SERVICE_ROLLED_BACK = "service.rolled_back"
    SERVICE_REMOVED = "service.removed"
    ROLLOUT_COMPLETED = "rollout.completed"
    ROLLOUT_FAILED = "rollout.failed"
    ROLLOUT_AWAITING = "rollout.awaiting"
    ROLLOUT_PROMOTED = "rollout.promoted"
    ROLLOUT_PAUSED = "rollout.paused"
    MAINTENANCE_BEGUN = "maintenance.begun"
    MAINTENANCE_ENDED = "maintenance.ended"
    ROLLOUT_RESUMED = "rollout.resumed"
    ALLOCATION_PLACED = "allocation.placed"
    ALLOCATION_PREPARED = "allocation.prepared"
    ALLOCATION_WARNED = "allocation.warned"
    ALLOCATION_STARTED = "allocation.started"
    ALLOCATION_ADOPTED = "allocation.adopted"
    ALLOCATION_READY = "allocation.ready"
    ALLOCATION_UNHEALTHY = "allocation.unhealthy"
    ALLOCATION_EXITED = "allocation.exited"
    ALLOCATION_RESTARTING = "allocation.restarting"
    ALLOCATION_START_FAILED = "allocation.start_failed"
    ALLOCATION_COMPLETED = "allocation.completed"
    ALLOCATION_FAILED = "allocation.failed"
    ALLOCATION_DRAINED = "allocation.drained"
    ALLOCATION_STOPPED = "allocation.stopped"
    ALLOCATION_EVICTED = "allocation.evicted"
    RUNTIME_UP = "runtime.up"
    RUNTIME_DOWN = "runtime.down"
    STORE_FULL = "store.full"
    GPU_FAULT = "gpu.fault"
    PART_FAILED = "part.failed"
    NODE_STARTED = "node.started"
    NODE_STOPPED = "node.stopped"
    NODE_REMOVED = "node.removed"
    NODE_CLONED = "node.cloned"
    GROUP_CHANGED = "group.changed"
    GROUP_RECOVERED = "group.recovered"
    GROUP_OUTRANKED = "group.outranked"
    GROUP_DISCARDED = "group.discarded"
    MEMBER_JOINED = "member.joined"
    MEMBER_SUSPECTED = "member.suspected"
    MEMBER_REFUTED = "member.refuted"
    MEMBER_FAILED = "member.failed"
    MEMBER_LEFT = "member.left"
    MEMBER_NAME_LOST = "member.name_lost"
    FIGURE_EXCEEDED = "figure.exceeded"
    FIGURE_SETTLED = "figure.settled"
    NOTIFY_FAILED = "notify.failed"
    NOTIFY_RESTORED = "notify.restored"
    AGENT_LOST = "agent.lost"
    AGENT_FOUND = "agent.found"
    PORT_REFUSED = "port.refused"
    BREAKER_OPENED = "breaker.opened"
    BREAKER_CLOSED = "breaker.closed"
    CERTIFICATE_ISSUED = "certificate.issued"
    CERTIFICATE_REFUSED = "certificate.refused"
    CERTIFICATE_EXPIRES = "certificate.expires"
    WEBHOOK_DEPLOYED = "webhook.deployed"
    WEBHOOK_FAILED = "webhook.failed"
    CLUSTER_EVENT = "cluster.event"
    BACKUP_MADE = "backup.made"
    BACKUP_FAILED = "backup.failed"
    VOLUME_LOST = "volume.lost"
    VOLUME_RECOVERED = "volume.recovered"
    VOLUME_MOVED = "volume.moved"
    VOLUME_MOVE_FAILED = "volume.move_failed"
    VOLUME_SET_ASIDE = "volume.set_aside"
    STANDBY_STALE = "standby.stale"
    STANDBY_CURRENT = "standby.current"
    RELAY_FULL = "relay.full"
    DATABASE_FAILED_OVER = "database.failed_over"
    DATABASE_SWITCHED_OVER = "database.switched_over"
    DATABASE_DOWN = "database.down"
    DATABASE_UP = "database.up"
    DATABASE_DEGRADED = "database.degraded"
    DATABASE_PROTECTED = "database.protected"
    DATABASE_UNMONITORED = "database.unmonitored"
    DATABASE_MONITORED = "database.monitored"
    FAILOVER_TOOK_OVER = "failover.took_over"
    FAILOVER_SWITCHED_OVER = "failover.switched_over"
    FAILOVER_DOWN = "failover.down"
    FAILOVER_UP = "failover.up"
    FAILOVER_DEGRADED = "failover.degraded"
    FAILOVER_PROTECTED = "failover.protected"
    FAILOVER_SLOW = "failover.slow"
    FAILOVER_CAUGHT_UP = "failover.caught_up"
    RESTORE_FINISHED = "restore.finished"
    RESTORE_FAILED = "restore.failed"
    RESTORE_STALLED = "restore.stalled"
    RESTORE_RESUMED = "restore.resumed"
    UPDATE_ENDED = "update.ended"
    UPDATE_FAILED = "update.failed"
    UPDATE_RECOVERED = "update.recovered"


CLUSTER_KINDS = frozenset(
    {
        EventKind.MEMBER_JOINED,
        EventKind.MEMBER_SUSPECTED,
        EventKind.MEMBER_REFUTED,
        EventKind.MEMBER_FAILED,
        EventKind.MEMBER_LEFT,
        EventKind.MEMBER_NAME_LOST,
        EventKind.AGENT_LOST,
        EventKind.AGENT_FOUND,
        EventKind.CLUSTER_EVENT,
    }
)
"""Events that come from gossip; `orca events --cluster` shows these."""


class Severity(enum.Enum):
    """The importance of an event."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


class VolumeSize(msgspec.Struct, frozen=True, kw_only=True):
    """The space that a volume takes on a node that is short of it."""

    name: str
    size_bytes: int


class NodeEvent(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One entry of a node's event log.

    `sequence` increases by one per event on its node and survives restarts. `message` is for humans and may change
    between releases. `log_index` is the Raft entry that caused the event, `figure` the metric that crossed a threshold,
    `subject` the member, runtime, domain, webhook or scheduled service concerned, and `actor` who requested the change.
    `cut_off_observer` names the recording node if it reported a member while it may itself have been cut off.
    `fingerprint` is equal on all nodes that record the same event. `reason` is the error of the runtime or health
    check. `is_side_effect` means that the actor asked for something else, as when a new secret restarts a service.
    """

    sequence: int
    at_ms: WallMs
    node: NodeId
    kind: EventKind
    message: str
    severity: Severity = Severity.INFO
    service: ServiceId | None = None
    allocation: AllocationId | None = None
    revision: SpecRevision | None = None
    exit_code: int | None = None
    log_index: LogIndex | None = None
    figure: str = ""
    subject: str = ""
    actor: str = ""
    is_out_of_memory: bool = False
    cut_off_observer: str = ""
    fingerprint: int | None = None
    reason: str = ""
    is_side_effect: bool = False
    largest_volume: VolumeSize | None = None
