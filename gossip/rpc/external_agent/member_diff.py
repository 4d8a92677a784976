"""Derive membership events from two successive member lists."""

from collections.abc import Mapping, Sequence
from typing import Final

from gossip.membership_interface import Member, MembersChanged, MemberStatus, StatusChange

_PRESENT: Final = (MemberStatus.ALIVE, MemberStatus.LEAVING)


def diff_members(before: Mapping[str, Member], after: Mapping[str, Member]) -> list[MembersChanged]:
    """Return the changes from `before` to `after`, grouped by kind and sorted by name.

    Transient changes in between are not detected. A leaving member counts as present until it has left.
    """
    changes: dict[StatusChange, list[Member]] = {}
    for node in sorted(after):
        member = after[node]
        change = _change(before.get(node), member)
        if change is not None:
            changes.setdefault(change, []).append(member)
    gone = [before[node] for node in sorted(before) if node not in after]
    if gone:
        changes[StatusChange.REAPED] = gone
    return [MembersChanged(change=change, members=tuple(members)) for change, members in changes.items()]


def by_name(members: Sequence[Member]) -> dict[str, Member]:
    """Index `members` by name."""
    return {member.node: member for member in members}


def _change(before: Member | None, after: Member) -> StatusChange | None:
    is_new = (
        before is None or (before.status in _PRESENT) != (after.status in _PRESENT) or _departure_changed(before, after)
    )
    if is_new:
        match after.status:
            case MemberStatus.FAILED:
                return StatusChange.FAILED
            case MemberStatus.LEFT:
                return StatusChange.LEFT
            case _:
                return StatusChange.JOINED
    assert before is not None, "an unknown member must be new"
    is_same = (before.address, before.tags, before.version) == (after.address, after.tags, after.version)
    return None if is_same else StatusChange.UPDATED


def _departure_changed(before: Member, after: Member) -> bool:
    """Return whether the member changed from failed to left, or the reverse."""
    return after.status not in _PRESENT and before.status is not after.status
