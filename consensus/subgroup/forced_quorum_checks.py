"""Check whether it is safe to force a new quorum from this node. No I/O.

After quorum is permanently lost, an operator chooses the survivor to continue from. This module checks what the
operator cannot see: that the quorum really is lost, and that no other survivor is ahead. Within an epoch, the log with
the greater (last term, last index) contains everything that the other knows to be committed (Raft thesis §3.6.1 and
§3.6.3), so continuing from the greatest loses nothing that any survivor acknowledged.
"""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from consensus.log_store_interface import Membership
from consensus.raft import RaftMachine
from consensus.raft.log_outline import LogOutline
from consensus.raft.quorum_recovery import LogPosition, epoch_number
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant

LEADER_HEARD_S: Final = 5.0
"""A leader that was heard from within this time may still be leading."""


class RecoveryStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A node's self-reported log position, and the `leader` that it has heard from recently."""

    node: NodeId
    epoch: int
    last_term: Term
    last_index: LogIndex
    leader: NodeId | None = None
    outline: LogOutline | None = None

    @property
    def position(self) -> LogPosition:
        """The position of the end of the node's log."""
        return LogPosition(self.epoch, self.last_term, self.last_index)


def recovery_status(raft: RaftMachine, now: Instant) -> RecoveryStatus:
    """Return the recovery status of the node that runs `raft`."""
    position, heard_at = raft.position, raft.leader_contact_at
    is_led = raft.leader is not None and heard_at is not None and now - heard_at < LEADER_HEARD_S
    return RecoveryStatus(
        node=raft.node,
        epoch=position.epoch,
        last_term=position.last_term,
        last_index=position.last_index,
        leader=raft.leader if is_led else None,
        outline=raft.outline,
    )


class Objection(msgspec.Struct, frozen=True, kw_only=True):
    """A reason not to recover. If `is_final`, it cannot be overridden."""

    message: str
    is_final: bool = False


def objections(
    own: RecoveryStatus,
    membership: Membership,
    alive: Iterable[NodeId],
    others: Iterable[RecoveryStatus],
    silent: Iterable[NodeId],
    name_of: Callable[[NodeId], str],
) -> list[Objection]:
    """Return all objections to forcing a new quorum from `own`, final ones first.

    `alive` lists the other nodes considered alive; `others` are those that responded, and `silent` those that did not.
    """
    voters, living = membership.voters, {own.node, *alive}
    voting = [voter for voter in voters if voter in living]
    final, other = [], []
    if not voters or not own.last_index:
        final.append("this node's Raft log is empty")
    if len(voting) * 2 > len(voters) > 0:
        final.append(
            f"{len(voting)} of {len(voters)} voters are alive ({', '.join(map(name_of, voting))}), which is a "
            "quorum that can elect a leader. If it cannot, stop the broken voters and try again"
        )
    for one in sorted([own, *others], key=lambda standing: standing.node):
        if one.leader is not None:
            final.append(f"{name_of(one.node)} reports {name_of(one.leader)} as the leader: quorum is not lost")
        if one.epoch > own.epoch:
            final.append(
                f"{name_of(one.node)} is in epoch {epoch_number(one.epoch)}: a new quorum was already forced "
                "without this node, which will follow it"
            )
        elif one.position > own.position:
            other.append(
                f"{name_of(one.node)} has a newer log (entry {one.last_index} of term {one.last_term}; this node "
                f"has entry {own.last_index} of term {own.last_term}): run this on that node, or lose the "
                "changes that only it has"
            )
    other += [
        f"{name_of(node)} appears to be alive but is not responding, so it may have a newer log"
        for node in sorted(silent)
    ]
    return [Objection(message=message, is_final=True) for message in final] + [
        Objection(message=message) for message in other
    ]
