"""Raft group operations of the API: inspect and recover."""

from node.cluster.replication.quorum_recovery import QuorumRecovery
from node.cluster.replication.voter_controller import VoterController
from orca.model.nodes.quorum import QuorumReply
from orca.model.observation import Observation


class Quorum:
    """The service behind the quorum endpoints."""

    def __init__(self, keeper: VoterController, recovery: QuorumRecovery) -> None:
        self._controller = keeper
        self._recovery = recovery

    def describe(self, observation: Observation) -> QuorumReply:
        """Return the Raft group as seen by this node."""
        return self._controller.describe(observation)

    def failure_tolerance(self) -> int | None:
        """Return how many more voters can fail without losing quorum; None for fewer than three voters."""
        return self._controller.failure_tolerance()

    async def recover(self, *, is_forced: bool) -> None:
        """Force a new quorum from this node. Raises ConflictError listing the objections."""
        await self._recovery.recover(self._controller.name_of, is_forced=is_forced)
