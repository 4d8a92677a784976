"""Choose the node that reports a loss of quorum, and make the next leader wait for it. No I/O."""

from collections.abc import Iterable, Mapping
from typing import Final

from consensus.state.records.nodes import NodeRecord
from node.alerts.diagnosis.host_incidents import is_quorum_loss
from node.cluster.replication.voter_candidates import may_vote
from orca.model.alerts.views import AlertRule, AlertView
from orca.model.ids import NodeId
from orca.model.nodes.quorum import QuorumReply, QuorumRole
from orca.model.units import Instant

QUORUM_ALERT: Final = f"{AlertRule.QUORUM_AT_RISK.value}:cluster"
REPORTERS_MAX: Final = 3
"""Nodes that follow the event feed, so that a successor has the same events and derives the same notification ID."""
HANDOVER_S: Final = 30.0


def reporters(quorum: QuorumReply, nodes: Mapping[NodeId, NodeRecord]) -> tuple[NodeId, ...]:
    """Return the reporter and its successors: live nodes by ID, Raft members first. Workers lack the secrets."""
    living = [
        (one.role is QuorumRole.NONE, one.id)
        for one in quorum.members
        if one.state is not None and not one.state.is_gone and may_vote(nodes.get(one.id))
    ]
    return tuple(node for _, node in sorted(living)[:REPORTERS_MAX])


class Handover:
    """Gives a survivor time to record its notification: any loss that a leader sees is over and was probably sent."""

    def __init__(self) -> None:
        self._seen_at: Instant | None = None

    def is_waiting(self, alerts: Iterable[AlertView], now: Instant) -> bool:
        """Return whether `alerts` include a quorum loss that the leader should not send yet."""
        if not any(map(is_quorum_loss, alerts)):
            self._seen_at = None
        elif self._seen_at is None:
            self._seen_at = now
        return self._seen_at is not None and now - self._seen_at < HANDOVER_S
