"""Force a new quorum after the Raft group has permanently lost its own. No I/O.

One survivor's log becomes the group's log. All of it counts as committed, because no quorum is left to say which
entries were. The new group has a higher epoch, which outranks any node that returns with an older one. An epoch is a
counter with random low bits: both sides of a partition may be recovered, and one must outrank the other when they meet.
Entries that the survivor lacks are lost, so an operator must trigger this, on the most up-to-date survivor.
The exception is a leader that ends a `divergence`, whose log has all that its own history has committed.
"""

from typing import Final, NamedTuple

from consensus.log_store_interface import Entry, EntryKind, HardState, LogWrite, Membership, encode_membership
from orca.model.ids import LogIndex, NodeId, Term
from orca.timing.clock_rng_ids import Rng

_RANDOM_BITS: Final = 32


def epoch_number(epoch: int) -> int:
    """Return how many times a new quorum has been forced, for display and fencing."""
    return epoch >> _RANDOM_BITS


def next_epoch(epoch: int, rng: Rng, *, used_number: int = 0) -> int:
    """Return a successor of `epoch` whose number is above `used_number`. Concurrent recoveries get different ones."""
    number = max(epoch_number(epoch), used_number) + 1
    return (number << _RANDOM_BITS) + int(rng.random() * 2**_RANDOM_BITS)


class LogPosition(NamedTuple):
    """The end of a node's log. Within an epoch, the greater position includes all commits known to the lesser."""

    epoch: int
    last_term: Term
    last_index: LogIndex


def recovery_write(node: NodeId, term: Term, position: LogPosition, epoch: int) -> LogWrite:
    """Return the write that makes `node` the only voter of `epoch` (see `next_epoch`), keeping its log."""
    next_term = Term(term + 1)
    alone = Membership(voters=(node,))
    entry = Entry(
        term=next_term,
        index=LogIndex(position.last_index + 1),
        payload=encode_membership(alone),
        kind=EntryKind.MEMBERSHIP,
    )
    assert epoch > position.epoch, f"epoch {epoch} is not after {position.epoch}"
    return LogWrite(hard_state=HardState(term=next_term, voted_for=None, epoch=epoch), entries=(entry,))


def blank_write(epoch: int) -> LogWrite:
    """Return the first write to a store emptied for `epoch`, which fences off the old epoch."""
    return LogWrite(hard_state=HardState(term=Term(0), voted_for=None, epoch=epoch))
