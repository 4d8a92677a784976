"""Decide whether an alert tells a channel anything new. No I/O.

This state is not replicated. A new leader assumes that the channel knows the current diagnosis of each alert that it
was notified of.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from node.monitoring.alert_rules import SPECS
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind
from orca.model.events import Severity
from orca.model.ids import ServiceId

GROUP_WAIT_MS: Final = 20_000
"""Symptoms appear before their cause is detected, so an alert that may be one waits this long."""
SPREAD_MS: Final = 180_000
"""The time in which a fault reaches the services that depend on it, or they recover from it."""
RETRY_MS: Final = 60_000
_K = CauseKind
_VAGUE: Final = frozenset({_K.OTHER, _K.DEPENDENCY_UNREACHABLE, _K.TIMEOUT})
_MAY_BE_SYMPTOM: Final = _VAGUE | {
    *(_K.DEPENDENCY_DOWN, _K.UNKNOWN_HOST, _K.EXITS_NORMALLY),
    *(_K.DISK_FULL, _K.ENGINE_DOWN, _K.NODE_DOWN, _K.NETWORK_BLOCKED),
}
_Cause = tuple[object, ...]


@dataclass
class _Sent:
    """What a channel knows about one alert, and when it last heard of it."""

    at_ms: int
    causes: set[_Cause]
    services: set[ServiceId]


class ChannelKnowledge:
    """What one channel has been told. `told` always maps the alerts that it was notified of to their severity."""

    def __init__(self) -> None:
        self._sent: dict[str, _Sent] = {}
        self._covered_ms: dict[str, int] = {}
        """When each alert was last part of an incident that the channel knows."""
        self._recovering_ms: dict[str, int] = {}
        """Since when the cause of each alert has been over."""
        self._waiting_ms: dict[str, int] = {}
        """The start of each recent alert that the channel has not heard of."""

    def observe(self, alerts: Sequence[AlertView], told: Mapping[str, Severity], now_ms: int) -> None:
        """Take in an evaluation."""
        firing = [one for one in alerts if one.state is AlertState.FIRING]
        names = {name for one in firing for name in (one.id, *one.stands_for)}
        self._sent = {name: one for name, one in self._sent.items() if name in names}
        self._covered_ms = {name: at_ms for name, at_ms in self._covered_ms.items() if name in names}
        self._recovering_ms = {one.id: self._recovering_ms.get(one.id, now_ms) for one in firing if one.is_recovering}
        self._waiting_ms = {
            name: at_ms
            for name, at_ms in (self._waiting_ms | {one.id: one.since_ms for one in firing}).items()
            if name in names and name not in told and now_ms < at_ms + RETRY_MS
        }
        for one in (one for one in firing if one.id in told):
            sent = self._sent.setdefault(one.id, _Sent(now_ms, {_cause(one)}, set()))
            if now_ms < sent.at_ms + SPREAD_MS:
                sent.services.update(one.services)
            self._covered_ms |= dict.fromkeys(one.stands_for, now_ms)

    def is_withheld(self, alert: AlertView, told: Mapping[str, Severity], now_ms: int) -> bool:
        """Return whether the first notification of `alert` would be premature, or repeat a known incident."""
        if alert.state is not AlertState.FIRING or alert.id in told:
            return False
        # Once the host is known, a further symptom that takes the lead does not start the wait again.
        waited_ms = max((now_ms - self._waiting_ms.get(name, now_ms) for name in alert.stands_for), default=0)
        if is_gathering(alert, now_ms) and not (alert.service and alert.root_node and waited_ms >= GROUP_WAIT_MS):
            return True
        if alert.service is None:
            return False
        if (covered_ms := self._covered_ms.get(alert.id)) is not None:
            has_stopped = SPECS[alert.rule].calm_s is not None and alert.last_ms < covered_ms + RETRY_MS
            may_recover = _kind(alert) in _MAY_BE_SYMPTOM or alert.is_recovering
            if has_stopped or (may_recover and now_ms < covered_ms + SPREAD_MS):
                return True
        # An alert that does not end by itself, such as that of a job that the fault killed, needs an operator.
        may_end = SPECS[alert.rule].calm_s is not None or now_ms < self._recovering_ms.get(alert.id, now_ms) + SPREAD_MS
        return (alert.is_recovering and bool(alert.root_node) and may_end) or any(
            _cause(alert) in self._sent[name].causes and told.get(name) in {alert.severity, Severity.ERROR}
            for name in alert.stands_for
            if name in self._sent
        )

    def has_update(self, alert: AlertView) -> bool:
        """Return whether a notified alert has a newly known cause, or has broken further services much later."""
        sent = self._sent.get(alert.id)
        if sent is None or alert.state is not AlertState.FIRING or alert.silence is not None or alert.is_recovering:
            return False
        if not sent.services.issuperset(alert.affected):
            return True  # even if acknowledged: these would otherwise have had alerts of their own
        is_first_clue = _kind(alert) is not _K.OTHER and all(one[0] is _K.OTHER for one in sent.causes)
        is_known = _kind(alert) not in _VAGUE or is_first_clue
        return is_known and _cause(alert) not in sent.causes and (alert.acknowledged is None or bool(alert.root_node))

    def delivered(self, alerts: Iterable[AlertView], now_ms: int) -> None:
        """Record that the channel has received these diagnoses."""
        for one in (one for one in alerts if one.state is AlertState.FIRING):
            sent = self._sent.setdefault(one.id, _Sent(now_ms, set(), set()))
            sent.at_ms = now_ms
            sent.causes.add(_cause(one))
            sent.services.update(one.services)


def is_gathering(alert: AlertView, now_ms: int) -> bool:
    """Return whether `alert` is so new that another alert may still explain it, or another node add its report."""
    may_be_symptom = bool(SPECS[alert.rule].symptom) and _kind(alert) in _MAY_BE_SYMPTOM
    is_open = may_be_symptom or alert.rule in {AlertRule.TUNNEL_DOWN, AlertRule.PART_FAILED, AlertRule.NODE_SUSPECT}
    return is_open and alert.state is AlertState.FIRING and abs(now_ms - alert.since_ms) < GROUP_WAIT_MS


def _kind(alert: AlertView) -> CauseKind:
    return alert.causes[0].kind if alert.causes else _K.OTHER


def _cause(alert: AlertView) -> _Cause:
    """The wording counts only for nodes that are down, where it names them and tells the host from the daemon."""
    kind = _kind(alert)
    return kind, alert.root_node, alert.root_service, alert.causes[0].cause if kind is _K.NODE_DOWN else ""
