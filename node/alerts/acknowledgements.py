"""Apply acknowledgements, manual resolutions and silences to alerts. No I/O.

An acknowledgement covers one occurrence: an alert that resolves and fires again is unacknowledged. A silence covers
every matching alert until it expires. Both suppress notifications; neither hides an alert from queries.
"""

from collections.abc import Iterable, Mapping

import msgspec

from consensus.state.records.alerts import AlertActionRecord, AlertMarkRecord, SilenceRecord
from consensus.state.records.nodes import NodeRecord
from node.alerts.rule_engine import service_of
from orca.model.alerts.views import AlertDeed, AlertState, AlertView, SilenceView
from orca.model.ids import NodeId, split_service_id
from orca.model.units import WallMs


def resolutions(marks: Mapping[str, AlertMarkRecord]) -> dict[str, WallMs]:
    """Return the time of each manual resolution, by alert ID."""
    return {alert: one.resolved.at_ms for alert, one in marks.items() if one.resolved is not None}


def with_operator_actions(
    alerts: Iterable[AlertView], marks: Mapping[str, AlertMarkRecord], silences: Iterable[SilenceView], now_ms: WallMs
) -> tuple[AlertView, ...]:
    """Return `alerts` annotated with operator actions as of `now_ms`. `silences` must be the active ones."""
    in_force = tuple(silences)
    return tuple(_annotate(one, marks.get(one.id), in_force, now_ms) for one in alerts)


def silence_view(record: SilenceRecord, nodes: Mapping[NodeId, NodeRecord]) -> SilenceView:
    """Return the API view of a silence."""
    named = None if record.node is None else nodes.get(record.node)
    return SilenceView(
        id=record.id,
        by=record.created_by,
        since_ms=record.created_at_ms,
        ends_at_ms=record.ends_at_ms,
        reason=record.reason,
        service=record.service,
        project=record.project,
        node=record.node,
        node_name="" if named is None else named.name,
        rule=record.rule,
    )


def silence_matches(silence: SilenceView, alert: AlertView) -> bool:
    """Return whether `alert` matches every field of `silence`. An alert on several nodes matches no node filter."""
    project = None if alert.service is None else split_service_id(alert.service)[0]
    return (
        silence.service in {None, alert.service, service_of(alert.id)}
        and (silence.project is None or silence.project == project)
        and (silence.node is None or alert.nodes == (silence.node,))
        and silence.rule in {"", alert.rule.value}
    )


def _annotate(
    alert: AlertView, mark: AlertMarkRecord | None, silences: tuple[SilenceView, ...], now_ms: WallMs
) -> AlertView:
    acknowledged = resolved = None
    if mark is not None and alert.state is AlertState.FIRING:
        acknowledged = _active_acknowledgement(mark.acknowledged, alert, now_ms)
    elif mark is not None and mark.resolved is not None and mark.resolved.at_ms == alert.resolved_at_ms:
        resolved = _action_view(mark.resolved)
    fitting = [one for one in silences if silence_matches(one, alert)]
    longest = max(fitting, key=lambda one: (one.ends_at_ms, one.id), default=None)
    return msgspec.structs.replace(alert, acknowledged=acknowledged, resolved_by=resolved, silence=longest)


def _active_acknowledgement(
    action_record: AlertActionRecord | None, alert: AlertView, now_ms: WallMs
) -> AlertDeed | None:
    if action_record is None or (action_record.ends_at_ms is not None and action_record.ends_at_ms <= now_ms):
        return None
    return _action_view(action_record) if alert.since_ms <= action_record.at_ms else None


def _action_view(action_record: AlertActionRecord) -> AlertDeed:
    return AlertDeed(
        by=action_record.actor,
        at_ms=action_record.at_ms,
        reason=action_record.reason,
        ends_at_ms=action_record.ends_at_ms,
    )
