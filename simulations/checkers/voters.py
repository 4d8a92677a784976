"""Check the voters of a stable cluster against the documented guarantees, independently of the selection code."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import msgspec

from consensus.log_store_interface import Membership
from consensus.raft.messages import PreVote
from orca.model.ids import NodeId
from simulations.checker_base import Checker

NAME: Final = "seats"


class NodeInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster node. `may_vote` means that it is neither a worker nor leaving."""

    zone: str = ""
    is_alive: bool = True
    may_vote: bool = True


def voters_wanted(nodes: int) -> int:
    """Return the target voter count: 1 for one or two nodes, 3 from three, 5 from seven, 7 from twenty-five."""
    return 1 + 2 * sum(nodes >= least for least in (3, 7, 25))


def find_voter_problems(group: Membership, places: Mapping[NodeId, NodeInfo]) -> Iterator[str]:
    """Describe each way in which `group` is wrong for a cluster whose membership has been stable."""
    able = {node: place for node, place in places.items() if place.may_vote}
    living = [node for node, place in able.items() if place.is_alive]
    wanted = voters_wanted(len(able))
    voting = [node for node in group.voters if node in living]
    if len(voting) != min(wanted, len(living)):
        yield f"{len(voting)} live nodes vote, but {min(wanted, len(living))} of {len(living)} should"
    if len(group.voters) > wanted:
        yield f"there are {len(group.voters)} voters, but {wanted} are enough"
    if group.learners:
        yield f"{', '.join(group.learners)} are learners although no voter is needed"
    for node in group.voters:
        if node not in able:
            yield f"{node} votes, and must not"
    if len(voting) == len(group.voters):
        yield from _find_zone_imbalance(voting, living, places)


def _find_zone_imbalance(
    voting: Sequence[NodeId], living: Sequence[NodeId], places: Mapping[NodeId, NodeInfo]
) -> Iterator[str]:
    zones, all_zones = ({places[node].zone for node in nodes} for nodes in (voting, living))
    if len(zones) < min(len(all_zones), len(voting)):
        yield f"voters are only in {', '.join(sorted(zones))} of the zones {', '.join(sorted(all_zones))}"


class HandOver(Checker):
    """Checks that a leaving leader transfers leadership first, so that no voter waits for an election timeout.

    Set `voters` from the leave request until the leader is gone, and only without other faults. A removed voter that
    has not learned of its removal times out regardless.
    """

    name = "hand-over"

    def __init__(self) -> None:
        super().__init__()
        self.voters: tuple[NodeId, ...] = ()

    def sent(self, node: NodeId, to: NodeId, message: object) -> None:
        """Fail on a pre-vote, which means that the sender's election timeout expired."""
        if node in self.voters and isinstance(message, PreVote):
            self.fail(f"{node} lost its leader, which could have transferred leadership before leaving")
