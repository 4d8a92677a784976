"""Handle acknowledgements, resolutions, silences and custom rules. Alerts are derived from events, not stored.

The proposer therefore checks that an alert exists. Expired silences are dropped by a later command, so readers must
check the time. The oldest marks are evicted, so that old alerts never cause a new acknowledgement to be rejected.
"""

from typing import Final, assert_never

import msgspec

from consensus.state.cluster import MARKS_KEPT, ClusterState
from consensus.state.commands.alerts import (
    AcknowledgeAlerts,
    AlertCommand,
    EndSilence,
    PutCustomRules,
    RemoveCustomRules,
    ResolveAlerts,
    SilenceAlerts,
)
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    check_time,
    touch,
)
from consensus.state.records.alerts import AlertActionRecord, AlertMarkRecord, SilenceRecord
from orca.model.alerts.custom_rules import RULES_MAX, fault_of
from orca.model.ids import StateRevision
from orca.model.units import WallMs

SILENCES_MAX: Final = 1_000
ALERTS_PER_COMMAND_MAX: Final = 500


def apply_alert(state: ClusterState, at: StateRevision, command: AlertCommand) -> HandlerResult:
    """Apply an alert command."""
    match command:
        case AcknowledgeAlerts():
            _acknowledge(state, command)
        case ResolveAlerts():
            _resolve(state, command)
        case SilenceAlerts():
            _silence(state, command)
        case EndSilence():
            if state.silences.pop(command.silence, None) is None:
                raise CommandRejected("not_found", f"there is no silence {command.silence[:80]!r}")
        case PutCustomRules():
            _put_rules(state, command)
        case RemoveCustomRules():
            _remove_rules(state, command)
        case _:
            assert_never(command)
    touch(state, at)
    return NOTHING


def _put_rules(state: ClusterState, command: PutCustomRules) -> None:
    if len(command.rules) > RULES_MAX:
        raise CommandRejected(
            "invalid_request", f"too many alert rules: {len(command.rules)}; the limit is {RULES_MAX}"
        )
    rules = {rule.name: rule for rule in command.rules}
    if len(rules) < len(command.rules):
        raise CommandRejected("invalid_request", "two alert rules have the same name; names must be unique")
    for rule in command.rules:
        message, allowed = fault_of(rule)
        if message:
            raise CommandRejected(
                "invalid_request", f"invalid alert rule {rule.name[:80]!r}: {message}; expected: {allowed}"
            )
        for what, text in (("metric", rule.metric), ("service", rule.service), ("project", rule.project)):
            check_text(f"the {what} of an alert rule", text or "", may_be_empty=what != "metric")
        check_text("the node of an alert rule", rule.node, may_be_empty=True)
    state.own_rules.clear()
    state.own_rules.update(rules)


def _remove_rules(state: ClusterState, command: RemoveCustomRules) -> None:
    missing = [name for name in command.names if name not in state.own_rules]
    if missing or not command.names:
        known = ", ".join(sorted(state.own_rules)) or "none"
        raise CommandRejected("not_found", f"there is no alert rule {', '.join(missing)[:80]!r}; available: {known}")
    for name in dict.fromkeys(command.names):
        del state.own_rules[name]


def _check_alerts(alerts: tuple[str, ...], reason: str) -> None:
    if not 1 <= len(alerts) <= ALERTS_PER_COMMAND_MAX:
        raise CommandRejected(
            "invalid_request", f"the request names {len(alerts)} alerts; must be 1 to {ALERTS_PER_COMMAND_MAX}"
        )
    for alert in alerts:
        check_text("the alert", alert, length_max=TEXT_MAX)
    check_text("the reason", reason, length_max=TEXT_MAX, may_be_empty=True)


def _check_end(what: str, ends_at_ms: WallMs, at_ms: WallMs) -> None:
    check_time("ends_at_ms", ends_at_ms)
    if ends_at_ms <= at_ms:
        raise CommandRejected("invalid_request", f"{what} would end before it begins; choose a later end time")


def _acknowledge(state: ClusterState, command: AcknowledgeAlerts) -> None:
    _check_alerts(command.alerts, command.reason)
    if command.ends_at_ms is not None:
        _check_end("the acknowledgement", command.ends_at_ms, command.at_ms)
    action_record = AlertActionRecord(
        at_ms=command.at_ms, actor=command.actor, reason=command.reason, ends_at_ms=command.ends_at_ms
    )
    for alert in command.alerts:
        before = state.alert_marks.get(alert, AlertMarkRecord(alert=alert))
        _mark(state, msgspec.structs.replace(before, acknowledged=action_record))


def _resolve(state: ClusterState, command: ResolveAlerts) -> None:
    _check_alerts(command.alerts, command.reason)
    action_record = AlertActionRecord(at_ms=command.at_ms, actor=command.actor, reason=command.reason)
    for alert in command.alerts:
        _mark(state, AlertMarkRecord(alert=alert, resolved=action_record))  # clears the acknowledgement


def _mark(state: ClusterState, mark: AlertMarkRecord) -> None:
    """Store `mark` as the newest, evicting the oldest beyond the limit."""
    state.alert_marks.pop(mark.alert, None)
    state.alert_marks[mark.alert] = mark
    while len(state.alert_marks) > MARKS_KEPT:
        del state.alert_marks[next(iter(state.alert_marks))]


def _silence(state: ClusterState, command: SilenceAlerts) -> None:
    check_text("the silence ID", command.silence)
    check_text("the reason", command.reason, length_max=TEXT_MAX)
    check_text("the rule", command.rule, may_be_empty=True)
    _check_end("the silence", command.ends_at_ms, command.at_ms)
    for what, name in (("service", command.service), ("project", command.project), ("node", command.node)):
        if name is not None:
            check_text(f"the {what}", name)
    if not command.rule and not any((command.service, command.project, command.node)):
        raise CommandRejected(
            "invalid_request",
            "cannot silence all alerts; specify a service, project, node or rule",
        )
    if command.silence in state.silences:
        raise CommandRejected("conflict", f"silence {command.silence} already exists")
    kept = {name: one for name, one in state.silences.items() if one.ends_at_ms > command.earliest_ms}
    check_capacity("silences", len(kept), SILENCES_MAX, "end some")
    kept[command.silence] = SilenceRecord(
        id=command.silence,
        created_at_ms=command.at_ms,
        created_by=command.actor,
        ends_at_ms=command.ends_at_ms,
        reason=command.reason,
        service=command.service,
        project=command.project,
        node=command.node,
        rule=command.rule,
    )
    state.silences.clear()
    state.silences.update(kept)
