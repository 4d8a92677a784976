"""Events before they are stored, and the identity of those that several nodes record. No I/O.

Every node records the events that follow from a log entry or from gossip. Their *fingerprint* lets readers show such an
event once and start one job for it. Nodes of two releases must compute the same one, and stored run names contain it.
So it is a hash over the text that the event was first released with, which `Wording` keeps beside the current text.
"""

import zlib
from typing import Final, Protocol

import msgspec

from orca.model.events import CLUSTER_KINDS, EventKind, NodeEvent, Severity
from orca.model.ids import AllocationId, LogIndex, ServiceId, SpecRevision

STORE_REJECTS_WRITES: Final = "store_rejects_writes"
"""The `figure` that pairs a `store.full` event with the event of the recovery."""
OOM_KILL: Final = "oom_kill"
"""The `figure` of the event about a killed process whose replica lives on."""
MESSAGE_CHARACTERS_MAX: Final = 4_000


class Wording(msgspec.Struct, frozen=True):
    """A message that several nodes record. `message` may be reworded freely; `identity` must never change."""

    message: str
    identity: str


class EventDraft(msgspec.Struct, frozen=True, kw_only=True):
    """An event without its node, time and sequence number; `NodeEvent` explains the fields."""

    kind: EventKind
    message: str | Wording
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
    reason: str = ""
    is_side_effect: bool = False


class Record(Protocol):
    """Records an event about a node, a member or a whole service, without blocking."""

    def __call__(
        self,
        kind: EventKind,
        message: str | Wording,
        severity: Severity = Severity.INFO,
        service: ServiceId | None = None,
        /,
        *,
        subject: str = "",
        cut_off_observer: str = "",
    ) -> None:
        """Never fails."""


def truncated(message: str) -> str:
    """Return `message` as the event log stores it."""
    return message if len(message) <= MESSAGE_CHARACTERS_MAX else message[: MESSAGE_CHARACTERS_MAX - 1] + "…"


def shared_fingerprint(event: EventDraft | NodeEvent, identity: str) -> int | None:
    """Return the fingerprint of an event that several nodes record; None for any other event."""
    kind = f"<EventKind.{event.kind.name}: {event.kind.value!r}>"
    if event.log_index is not None:
        key = f"('log', {event.log_index}, {kind}, {event.service!r}, {event.allocation!r}, {truncated(identity)!r})"
    elif event.kind in CLUSTER_KINDS:
        key = f"('seen', {kind}, {truncated(identity)!r})"
    else:
        return None
    return zlib.crc32(key.encode())


def fingerprint_of(event: NodeEvent) -> int:
    """Return a checksum that is equal wherever the event was recorded. Run names and request IDs store it."""
    found = shared_fingerprint(event, event.message) if event.fingerprint is None else event.fingerprint
    return zlib.crc32(f"('own', {event.node!r}, {event.sequence})".encode()) if found is None else found


# Events of earlier releases lack some fields. These functions fall back to parsing their messages.


def event_subject(event: NodeEvent) -> str:
    """Return the member, runtime, domain or webhook that `event` is about."""
    if event.subject:
        return event.subject
    if event.kind in {EventKind.RUNTIME_DOWN, EventKind.RUNTIME_UP}:
        return event.message.partition(" ")[0]
    return event.message.partition(" (" if event.kind in CLUSTER_KINDS else ":")[0]


def has_actor(event: NodeEvent) -> bool:
    """Return whether `event` names who made the change."""
    return bool(event.actor) or (event.fingerprint is None and " by " in event.message)


def is_out_of_memory(event: NodeEvent) -> bool:
    """Return whether the replica was killed at its memory limit."""
    reason = event.message.partition(" ended: " if event.kind is EventKind.ALLOCATION_EXITED else ": ")[2]
    return event.is_out_of_memory or reason.startswith("out of memory")


def failure_reason(event: NodeEvent) -> str:
    """Return the error with which a replica's start or health check failed."""
    return event.reason or event.message.partition(": ")[2].partition("; retrying ")[0]
