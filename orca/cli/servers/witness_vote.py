"""Wait until a new witness votes. Before that, the loss of a server would still end the quorum."""

import time
from collections.abc import Callable
from typing import Final

from orca.errors import NotAvailableError
from orca.model.nodes.quorum import QuorumReply, QuorumRole

_CHOICE_S: Final = 15.0
"""For the leader to notice the new node and decide that it needs more voters."""
_VOTE_S: Final = 180.0
"""To give up a dead voter, which takes a minute by default, and to copy the state."""
_POLL_S: Final = 0.5


def wait_for_vote(read_quorum: Callable[[], QuorumReply], node: str, name: str) -> str:
    """Wait until the witness with the ID `node` is a voter, or else return why the cluster has no use for its vote.

    Raises NotAvailableError if it should vote, but does not.
    """
    began_at = time.monotonic()
    while True:
        quorum = read_quorum()
        roles = {str(member.id): member.role for member in quorum.members}
        does_vote = roles.get(node) in {QuorumRole.LEADER, QuorumRole.VOTER}

        # The second server gets its vote at about the same time, and a takeover needs both.
        is_changing = QuorumRole.LEARNER in roles.values()
        if does_vote and not is_changing:
            return ""

        has_vacancy = is_changing or quorum.voters_alive < quorum.wanted
        if time.monotonic() - began_at > (_VOTE_S if has_vacancy else _CHOICE_S):
            break
        time.sleep(_POLL_S)

    if does_vote:
        return ""
    # These two are no errors, because servers and a witness may be added in any order.
    if len(quorum.members) < 3:
        return f"{name} gets its vote once the cluster has three nodes; add a second server with `orca nodes add`"
    if quorum.wanted >= 3 and not has_vacancy:
        return f"{name} does not vote, because {quorum.wanted} other nodes do; it replaces one that is removed or fails"
    raise NotAvailableError(
        f"the witness {name} has joined, but does not vote",
        hint="see `orca quorum` and `orca doctor`; the other nodes must be able to connect to it",
    )
