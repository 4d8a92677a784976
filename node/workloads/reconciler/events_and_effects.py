"""The reconciler's input events and output effects."""

import enum

import msgspec

from node.core.services.permit import Permit
from node.runtime.interface import Instance, RuntimeEvent
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Allocation, AllocationStatus, Endpoint, PrepareProgress
from orca.model.spec.service import RuntimeKind, ServiceSpec


class _Value(msgspec.Struct, frozen=True, kw_only=True):
    """An event or an effect."""


class Assignment(_Value, frozen=True):
    """An allocation assigned to this node, with its spec and permit."""

    allocation: Allocation
    spec: ServiceSpec
    permit: Permit = Permit()


class Action(enum.Enum):
    """An operation on an allocation; only one runs at a time."""

    PREPARE = "prepare"
    LAUNCH = "launch"
    INSPECT = "inspect"
    EXPLAIN_EXIT = "explain_exit"
    DRAIN = "drain"
    STOP = "stop"
    REMOVE = "remove"


class HealthVerdict(enum.Enum):
    """The conclusion of the probes."""

    STARTING = "starting"
    PREPARING = "preparing"
    """Like `STARTING`, but a replica that was ready no longer is."""
    READY = "ready"
    UNREADY = "unready"
    UNHEALTHY = "unhealthy"
    DEAD = "dead"


class Tick(_Value, frozen=True):
    """The time returned by `deadline()` has been reached."""


class AssignmentsChanged(_Value, frozen=True):
    """All assignments of this node. `is_trusted`: they come from a loaded state, not an empty one.

    The instances of the `kept` allocations stay once they have stopped, because they will be assigned again.
    """

    assignments: tuple[Assignment, ...]
    is_trusted: bool = True
    kept: frozenset[AllocationId] = frozenset()


class InstancesListed(_Value, frozen=True):
    """All of a runtime's instances that belong to this cluster and node."""

    kind: RuntimeKind
    instances: tuple[Instance, ...]


class ListFailed(_Value, frozen=True):
    """The runtime could not list its instances."""

    kind: RuntimeKind
    reason: str


class RuntimeReported(_Value, frozen=True):
    """A runtime published an event."""

    event: RuntimeEvent


class PrepareProgressed(_Value, frozen=True):
    """A pull or compilation made progress."""

    allocation: AllocationId
    progress: PrepareProgress


class StopOverdue(_Value, frozen=True):
    """A workload has not exited on its stop signal, and its grace period is about to end."""

    allocation: AllocationId


class ActionEnded(_Value, frozen=True):
    """An action finished; `error` is empty on success.

    `is_unavailable`: the engine did not respond, so the outcome is unknown. `is_missing`: the instance does not exist.
    `has_ended`: the action succeeded, but the workload has already exited. `is_interrupted`: the exit that
    `EXPLAIN_EXIT` examined was caused from outside. `is_final`: the failed launch must not be retried.
    `is_runtime_fault`: the error is the runtime's, and not from one of Orca's own checks.
    """

    allocation: AllocationId
    action: Action
    error: str = ""
    is_unavailable: bool = False
    is_missing: bool = False
    has_ended: bool = False
    is_final: bool = False
    is_runtime_fault: bool = False
    is_interrupted: bool = False
    endpoints: tuple[Endpoint, ...] = ()


class HealthChanged(_Value, frozen=True):
    """An allocation's health verdict changed."""

    allocation: AllocationId
    verdict: HealthVerdict
    reason: str = ""


type Event = (
    Tick
    | AssignmentsChanged
    | InstancesListed
    | ListFailed
    | RuntimeReported
    | PrepareProgressed
    | StopOverdue
    | ActionEnded
    | HealthChanged
)


class RunAction(_Value, frozen=True):
    """Run `action` and report one `ActionEnded`.

    `assignment` is None for an orphaned instance.
    """

    allocation: AllocationId
    kind: RuntimeKind
    action: Action
    assignment: Assignment | None
    timeout_s: float = 0.0


class CancelAction(_Value, frozen=True):
    """Cancel the action in flight. Its `ActionEnded` still follows, with an error."""

    allocation: AllocationId


class ListInstances(_Value, frozen=True):
    """List a runtime's instances and report `InstancesListed` or `ListFailed`."""

    kind: RuntimeKind


class StartProbes(_Value, frozen=True):
    """Start probing an allocation."""

    allocation: AllocationId
    spec: ServiceSpec
    endpoints: tuple[Endpoint, ...]


class StopProbes(_Value, frozen=True):
    """Stop probing an allocation."""

    allocation: AllocationId


class StatusChanged(_Value, frozen=True):
    """Publish an allocation's new status."""

    status: AllocationStatus


class StatusDropped(_Value, frozen=True):
    """Withdraw the status of an allocation that is no longer in the cluster state."""

    allocation: AllocationId


class RecordEvent(_Value, frozen=True):
    """Record an event about an allocation."""

    kind: EventKind
    message: str
    assignment: Assignment | None
    severity: Severity = Severity.INFO
    exit_code: int | None = None
    is_out_of_memory: bool = False
    reason: str = ""


type Effect = (
    RunAction | CancelAction | ListInstances | StartProbes | StopProbes | StatusChanged | StatusDropped | RecordEvent
)
