"""The Serf member table: SWIM's liveness combined with join and leave intents.

SWIM knows only whether a member responds. A leave intent, stamped with the member clock, shows that it left on purpose.
The newer intent wins, so each member records the time of its last one. An intent may arrive before its member is known,
in which case it is buffered for a while.
"""

import enum
from collections.abc import Iterator
from typing import Final, NamedTuple

import msgspec

from gossip.swim_and_serf_messages import Address, JoinIntent, LeaveIntent
from orca.model.units import Instant

MEMBERS_MAX: Final = 32_768
"""New names are ignored above this: three times the largest simulated cluster, and the push/pull limit."""
INTENTS_MAX: Final = 4096
"""Buffered intents for unknown members; the oldest is evicted first."""
LEAVING_S_MAX: Final = 30.0
"""A leave takes seconds, so a member that is still alive in SWIM this long after its intent is staying."""


class MemberStatus(enum.IntEnum):
    """A member's status, with Serf's values as used in conflict query responses."""

    ALIVE = 1
    LEAVING = 2
    LEFT = 3
    FAILED = 4


class StatusChange(enum.Enum):
    """A member event, corresponding to Serf's `member-join` and so on."""

    JOINED = "joined"
    LEFT = "left"
    FAILED = "failed"
    UPDATED = "updated"
    REAPED = "reaped"


class SerfMember(msgspec.Struct, frozen=True, kw_only=True):
    """One Serf member. `changed_at` is when it entered its current status."""

    node: str
    address: Address
    tags: dict[str, str]
    status: MemberStatus
    status_ltime: int
    version: bytes
    changed_at: Instant


class IntentResult(NamedTuple):
    """The result of an intent: whether to rebroadcast it, and how the member changed."""

    is_news: bool
    change: StatusChange | None = None
    member: SerfMember | None = None
    is_prune: bool = False


class _BufferedIntent(NamedTuple):
    """A buffered intent for an unknown member."""

    ltime: int
    is_leave: bool
    kept_since: Instant


class Members:
    """The member table. It knows nothing of clocks, packets or the local node."""

    def __init__(self) -> None:
        self._members: dict[str, SerfMember] = {}
        self._intents: dict[str, _BufferedIntent] = {}
        self._counts = dict.fromkeys(MemberStatus, 0)

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[SerfMember]:
        return iter(self._members.values())

    def get(self, node: str) -> SerfMember | None:
        """Return the member named `node`, if any."""
        return self._members.get(node)

    def count(self, status: MemberStatus) -> int:
        """Return the number of members with `status`. Cached, because every packet needs it."""
        return self._counts[status]

    def in_status(self, *statuses: MemberStatus) -> list[SerfMember]:
        """Return the members with any of these statuses, sorted by name."""
        return sorted((member for member in self if member.status in statuses), key=lambda member: member.node)

    def join(
        self, node: str, address: Address, tags: dict[str, str], version: bytes, now: Instant
    ) -> SerfMember | None:
        """Record that SWIM found `node` alive. Return None if it is new and the table is full."""
        known = self._members.get(node)
        status, ltime = MemberStatus.ALIVE, 0
        if known is not None:
            ltime = known.status_ltime
        elif len(self._members) >= MEMBERS_MAX:
            return None
        elif (intent := self._intents.pop(node, None)) is not None:
            ltime = intent.ltime
            status = MemberStatus.LEAVING if intent.is_leave else MemberStatus.ALIVE
        member = SerfMember(
            node=node, address=address, tags=tags, status=status, status_ltime=ltime, version=version, changed_at=now
        )
        return self._put(member)

    def update(self, node: str, address: Address, tags: dict[str, str], version: bytes) -> SerfMember | None:
        """Update a member's tags or address. Return None if it is unknown."""
        known = self._members.get(node)
        if known is None:
            return None
        return self._put(msgspec.structs.replace(known, address=address, tags=tags, version=version))

    def leave(self, node: str, now: Instant, *, is_graceful: bool) -> tuple[StatusChange, SerfMember] | None:
        """Record that SWIM declared `node` dead, or received its leave message (`is_graceful`).

        A leaving member has left. Any other has failed, unless it left SWIM gracefully, which means that its intent was
        lost. A Serf agent would show it as failed until the next push/pull with this node.
        """
        known = self._members.get(node)
        if known is None or known.status not in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
            return None
        has_left = is_graceful or known.status is MemberStatus.LEAVING
        status = MemberStatus.LEFT if has_left else MemberStatus.FAILED
        member = self._put(msgspec.structs.replace(known, status=status, changed_at=now))
        return (StatusChange.LEFT if has_left else StatusChange.FAILED), member

    def leave_intent(self, intent: LeaveIntent, now: Instant) -> IntentResult:
        """Apply a leave intent, if it is newer than the member's status."""
        known = self._members.get(intent.node)
        if known is None:
            return IntentResult(self._buffer_intent(intent.node, intent.ltime, now, is_leave=True))
        if intent.ltime <= known.status_ltime:
            return IntentResult(is_news=False)
        # Record the time even if the status is unchanged. Otherwise two nodes would rebroadcast a second intent for a
        # left member to each other forever.
        status, change = known.status, None
        if status is MemberStatus.ALIVE:
            status = MemberStatus.LEAVING
        elif status is MemberStatus.FAILED:
            status, change = MemberStatus.LEFT, StatusChange.LEFT
        changed_at = known.changed_at if status is known.status else now
        member = self._put(
            msgspec.structs.replace(known, status=status, status_ltime=intent.ltime, changed_at=changed_at)
        )
        return IntentResult(is_news=True, change=change, member=member, is_prune=intent.is_prune)

    def join_intent(self, intent: JoinIntent, now: Instant) -> IntentResult:
        """Apply a join intent, which cancels a pending leave."""
        known = self._members.get(intent.node)
        if known is None:
            return IntentResult(self._buffer_intent(intent.node, intent.ltime, now, is_leave=False))
        if intent.ltime <= known.status_ltime:
            return IntentResult(is_news=False)
        is_staying = known.status is MemberStatus.LEAVING
        member = self._put(
            msgspec.structs.replace(
                known,
                status=MemberStatus.ALIVE if is_staying else known.status,
                status_ltime=intent.ltime,
                changed_at=now if is_staying else known.changed_at,
            )
        )
        return IntentResult(is_news=True, member=member)

    def revert_stale_leaves(self, now: Instant, own: str) -> None:
        """Mark other members as alive again if they have been leaving for too long.

        A peer that missed a rejoin reports the earlier leave with the same Lamport time as the rejoin. If that arrives
        first, no intent ever supersedes it; a Serf agent shows such a member as leaving forever.
        """
        for member in self.in_status(MemberStatus.LEAVING):
            if member.node != own and member.changed_at + LEAVING_S_MAX <= now:
                self._put(msgspec.structs.replace(member, status=MemberStatus.ALIVE, changed_at=now))

    def erase(self, node: str) -> SerfMember | None:
        """Remove the member and return it, if it was present."""
        member = self._members.pop(node, None)
        if member is not None:
            self._counts[member.status] -= 1
        return member

    def reap(self, now: Instant, failed_keep_s: float, left_keep_s: float, intent_keep_s: float) -> list[SerfMember]:
        """Remove long-failed and long-left members, and expired intents."""
        for node in [node for node, kept in self._intents.items() if kept.kept_since + intent_keep_s <= now]:
            del self._intents[node]
        keeps = {MemberStatus.FAILED: failed_keep_s, MemberStatus.LEFT: left_keep_s}
        gone = [
            member
            for member in self.in_status(MemberStatus.FAILED, MemberStatus.LEFT)
            if member.changed_at + keeps[member.status] <= now
        ]
        for member in gone:
            self.erase(member.node)
        return gone

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        assert len(self._members) <= MEMBERS_MAX, f"{len(self._members)} members, {MEMBERS_MAX} allowed"
        assert len(self._intents) <= INTENTS_MAX, f"{len(self._intents)} intents, {INTENTS_MAX} allowed"
        for status, count in self._counts.items():
            assert count == len(self.in_status(status)), f"count of {count} for {status.name} is wrong"
        for node, member in self._members.items():
            assert member.node == node, f"{member.node} is stored under {node}"
            assert node not in self._intents, f"known member {node} has a buffered intent"

    def _put(self, member: SerfMember) -> SerfMember:
        known = self._members.get(member.node)
        if known is not None:
            self._counts[known.status] -= 1
        self._counts[member.status] += 1
        self._members[member.node] = member
        return member

    def _buffer_intent(self, node: str, ltime: int, now: Instant, *, is_leave: bool) -> bool:
        """Buffer an intent for an unknown member; return False if a newer or equal one is buffered."""
        kept = self._intents.get(node)
        if kept is not None and kept.ltime >= ltime:
            return False
        if kept is None and len(self._intents) >= INTENTS_MAX:
            del self._intents[next(iter(self._intents))]
        self._intents.pop(node, None)  # reinsert at the end, so that the first entry is the oldest
        self._intents[node] = _BufferedIntent(ltime, is_leave, now)
        return True
