"""Discard the measurements that a lost node can no longer withdraw. No I/O."""

from collections.abc import Iterable, Sequence
from typing import Final

from node.alerts.rule_engine import cases_of
from orca.model.alerts.views import AlertRule
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberView

RETURN_MS: Final = 60_000
"""The time that a node that is back gets to withdraw its reports itself."""


class LostReporters:
    """Without this, an alert that a lost node reported too would stay open, and hide its next occurrence."""

    def __init__(self) -> None:
        self._gone: set[NodeId] = set()
        self._back_ms: dict[NodeId, int] = {}

    def current_events(
        self, events: Sequence[NodeEvent], members: Iterable[MemberView], now_ms: int
    ) -> Sequence[NodeEvent]:
        """Return `events` without the reports of lost nodes after which a live node saw the metric recover."""
        gone = {one.node for one in events} - {one.id for one in members if not one.state.is_gone}
        self._back_ms = {node: at_ms for node, at_ms in self._back_ms.items() if now_ms < at_ms + RETURN_MS}
        self._back_ms |= dict.fromkeys(self._gone - gone, now_ms)
        self._gone = gone
        lost = self._back_ms | dict.fromkeys(gone, now_ms)
        if not lost:
            return events
        settled_ms: dict[tuple[AlertRule, str], int] = {}
        for one in (one for one in events if one.kind is EventKind.FIGURE_SETTLED and one.node not in lost):
            settled_ms |= {key: max(one.at_ms, settled_ms.get(key, 0)) for key in _alerts_of(one)}
        return [
            one
            for one in events
            if one.kind is not EventKind.FIGURE_EXCEEDED
            or one.node not in lost
            or not any(one.at_ms < min(settled_ms.get(key, 0), lost[one.node]) for key in _alerts_of(one))
        ]


def _alerts_of(event: NodeEvent) -> list[tuple[AlertRule, str]]:
    figure, colon, _ = event.figure.partition(":")
    return [(spec.rule, subject) for spec, subject in cases_of(event) if figure + colon in spec.figures]
