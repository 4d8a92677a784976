"""Who tells that the quorum is lost, and when a leader leaves that to them. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final

from consensus.state.records import NodeRecord
from node.group.peers import may_vote
from orca.model.alert import AlertRule, AlertState, AlertView
from orca.model.event import Severity
from orca.model.ids import NodeId
from orca.model.quorum_view import QuorumReply, QuorumRole
from orca.model.units import Instant

QUORUM_ALERT: Final = f"{AlertRule.QUORUM_AT_RISK.value}:cluster"
TELLERS_MAX: Final = 3
"""So many follow the histories: who takes over has read what the one before had, and names the notice the same."""
HANDOVER_S: Final = 30.0


def is_loss(alert: AlertView) -> bool:
    """Whether it says that nothing can be decided."""
    return alert.id == QUORUM_ALERT and alert.state is AlertState.FIRING and alert.severity is Severity.ERROR


def tellers(quorum: QuorumReply, nodes: Mapping[NodeId, NodeRecord]) -> tuple[NodeId, ...]:
    """Who tells, then who would next: the living by id, those with a seat first. Workers cannot open addresses."""
    living = [
        (one.role is QuorumRole.NONE, one.id)
        for one in quorum.members
        if one.state is not None and not one.state.is_gone and may_vote(nodes.get(one.id))
    ]
    return tuple(node for _, node in sorted(living)[:TELLERS_MAX])


class Handover:
    """A loss that a leader sees is past, and a survivor has likely told it: that one gets time to write it down."""

    def __init__(self) -> None:
        self._seen_at: Instant | None = None

    def is_waiting(self, alerts: Iterable[AlertView], now: Instant) -> bool:
        """Whether `alerts` have a loss that is not to be told yet."""
        if not any(map(is_loss, alerts)):
            self._seen_at = None
        elif self._seen_at is None:
            self._seen_at = now
        return self._seen_at is not None and now - self._seen_at < HANDOVER_S
