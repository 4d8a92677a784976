"""The interface between SWIM and the layer above it."""

from typing import Protocol

from gossip.swim.members import MemberView
from gossip.swim_and_serf_messages import Address, Alive
from orca.model.units import Instant


class Delegate(Protocol):
    """The upper layer, such as `gossip.machine`. Its methods must not block or call SWIM."""

    def meta(self) -> bytes:
        """Return the encoded local tags."""
        ...

    def ack_payload(self) -> bytes:
        """Return the payload for an ack."""
        ...

    def has_broadcasts(self) -> bool:
        """Return whether any broadcasts are queued."""
        ...

    def broadcasts(self, overhead_bytes: int, room_bytes: int) -> list[bytes]:
        """Return payloads for one packet; each also costs `overhead_bytes` and a type byte."""
        ...

    def local_state(self, is_join: bool) -> bytes:
        """Return the delegate's state for a push/pull."""
        ...

    def merge_state(self, state: bytes, is_join: bool, now: Instant) -> None:
        """Merge a peer's state from a push/pull."""
        ...

    def user_message(self, payload: bytes, source: Address, now: Instant) -> None:
        """Handle a user message."""
        ...

    def acked(self, node: str, rtt_s: float, payload: bytes, now: Instant) -> None:
        """Handle a direct ack from `node`."""
        ...

    def member_joined(self, member: MemberView, now: Instant) -> None:
        """Handle a member that is newly or again alive."""
        ...

    def member_updated(self, member: MemberView, now: Instant) -> None:
        """Handle a change to a member's tags or address."""
        ...

    def member_left(self, member: MemberView, is_graceful: bool, now: Instant) -> None:
        """Handle a member that died or left."""
        ...

    def name_conflict(self, existing: MemberView, other: Alive, now: Instant) -> None:
        """Handle two nodes that use the same name."""
        ...
