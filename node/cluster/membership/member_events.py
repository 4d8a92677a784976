"""Record membership changes and user events as node events."""

from collections.abc import Callable
from typing import Final

from gossip.membership_interface import EventReceived, Member, StatusChange
from gossip.swim_and_serf_messages import Address
from node.cluster.cut_off import cut_off_wording
from node.cluster.membership.sidecar_failure_detector import SILENT_S
from node.cluster.membership.tags import name_of
from node.core.monitoring.event_identity import Record, Wording
from orca.model.events import EventKind, Severity

_CHANGES: Final = {
    StatusChange.JOINED: (EventKind.MEMBER_JOINED, Severity.INFO, Wording("joined", "joined")),
    StatusChange.FAILED: (
        EventKind.MEMBER_FAILED,
        Severity.WARNING,
        Wording("stopped responding", "does not answer any more"),
    ),
    StatusChange.LEFT: (EventKind.MEMBER_LEFT, Severity.INFO, Wording("left", "left")),
}
_PAYLOAD_MAX: Final = 200


class MemberEventRecorder:
    """Several nodes record each of these events, so a new text needs a `Wording` that keeps the old one.

    `cut_off_observer` returns this node's name while it may be cut off, and is empty otherwise.
    """

    def __init__(self, record: Record, cut_off_observer: Callable[[], str] = lambda: "") -> None:
        self._record = record
        self._cut_off_observer = cut_off_observer

    def changed(self, change: StatusChange, member: Member) -> None:
        """Record that a member joined, failed or left; ignore other changes."""
        if change in _CHANGES:
            kind, severity, text = _CHANGES[change]
            self._about(member, kind, severity, f" {text.message}", f" {text.identity}")

    def silent(self, member: Member) -> None:
        """Record that a node is down although its Serf agent is alive."""
        self._about(
            member,
            EventKind.MEMBER_FAILED,
            Severity.WARNING,
            f": no heartbeat from the node for {SILENT_S:g} s, although its Serf agent is alive",
            f": nothing was heard from the node for {SILENT_S:g} s, although its Serf agent lives",
        )

    def heard(self, member: Member) -> None:
        """Record that such a node is back."""
        self._about(member, EventKind.MEMBER_JOINED, Severity.INFO, " is responding again", " is heard again")

    def announced(self, event: EventReceived) -> None:
        """Record a user event."""
        payload = event.payload.decode(errors="replace")[:_PAYLOAD_MAX]
        message = f"event {event.name}" + (f": {payload}" if payload else "")
        self._record(EventKind.CLUSTER_EVENT, message, Severity.INFO)

    def name_lost(self, owner: Address) -> None:
        """Record that another member uses this node's ID."""
        message = f"another node at {owner} uses the id of this one; two nodes share a copy of one data directory"
        self._record(EventKind.MEMBER_NAME_LOST, message, Severity.ERROR)

    def agent_shared(self, agent: Address, other: str) -> None:
        """Record that another node uses this node's Serf agent."""
        message = f"node {other} uses the Serf agent at {agent} too; each node needs an agent of its own"
        self._record(EventKind.MEMBER_NAME_LOST, message, Severity.ERROR)

    def agent_lost(self, reason: str) -> None:
        """Record that this node's Serf agent is unreachable."""
        self._record(EventKind.AGENT_LOST, reason, Severity.WARNING)

    def agent_found(self, agent: Address) -> None:
        """Record that this node's Serf agent is reachable."""
        text = Wording(f"connected to the Serf agent at {agent}", f"the Serf agent at {agent} answers")
        self._record(EventKind.AGENT_FOUND, text, Severity.INFO)

    def _about(self, member: Member, kind: EventKind, severity: Severity, message: str, identity: str) -> None:
        who = f"{name_of(member)} ({member.address})"
        if kind is EventKind.MEMBER_FAILED and (observer := self._cut_off_observer()):
            text = cut_off_wording(who, observer)
            self._record(kind, text, severity, subject=name_of(member), cut_off_observer=observer)
        else:
            self._record(kind, Wording(who + message, who + identity), severity, subject=name_of(member))
