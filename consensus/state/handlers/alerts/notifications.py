"""Track notification channels and deliveries, so that a new leader does not resend notifications.

A notification is claimed before it is sent and settled afterwards. While a claim is fresh, other nodes' claims are
rejected, so two nodes that both consider themselves leader do not both send it. A claim that is not settled within
`CLAIM_MS` may or may not have been delivered. Another node can then take it over, which is the only source of
duplicates. Resolved and unsent notifications leave no record.
"""

from typing import Final, assert_never

from consensus.state.cluster import ClusterState
from consensus.state.commands.notifications import (
    ClaimNotifications,
    NotificationCommand,
    NotificationEntry,
    PutChannel,
    RemoveChannel,
    SettleNotifications,
)
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    check_time,
    is_claim_held,
    touch,
)
from consensus.state.records.alerts import (
    ChannelRecord,
    NotificationClaim,
    NotificationRecord,
    NotificationState,
    notification_key,
)
from consensus.state.schema_changes import SchemaChange
from orca.model.alerts.notification_channels import CHANNEL_NAME
from orca.model.ids import StateRevision

CHANNELS_MAX: Final = 100
NOTIFICATIONS_MAX: Final = 20_000
ENTRIES_MAX: Final = 500
CLAIM_MS: Final = 60_000
"""Twice the delivery timeout; the remainder allows for clock skew."""


def apply_notification(state: ClusterState, at: StateRevision, command: NotificationCommand) -> HandlerResult:
    """Apply a notification command."""
    match command:
        case PutChannel():
            _put(state, command)
            touch(state, at)
        case RemoveChannel():
            if state.channels.pop(command.channel, None) is None:
                raise CommandRejected("not_found", f"there is no channel {command.channel[:80]!r}")
            for key in [key for key, one in state.notices.items() if one.channel == command.channel]:
                del state.notices[key]
            touch(state, at)
        case ClaimNotifications():
            _claim(state, command)
        case SettleNotifications():
            _settle(state, command)
        case _:
            assert_never(command)
    return NOTHING


def is_fresh(claim: NotificationClaim, now_ms: int, schema: int = SchemaChange.FUTURE_TIMES) -> bool:
    """Return whether `claim` is still exclusive at `now_ms`."""
    return is_claim_held(claim.at_ms, CLAIM_MS, now_ms, schema)


def _put(state: ClusterState, command: PutChannel) -> None:
    if not CHANNEL_NAME.fullmatch(command.channel):
        raise CommandRejected(
            "invalid_request",
            f"invalid channel name {command.channel[:80]!r}: must be 1 to 64 letters, digits, '_', '.' or '-'",
        )
    if command.secret not in state.secrets:
        raise CommandRejected("not_found", f"there is no secret {command.secret[:80]!r} with the channel's URL")
    if command.project is not None:
        check_text("the project", command.project)
    check_text("the time of the daily summary", command.daily_at, may_be_empty=True)
    check_text("the time zone", command.time_zone)
    known = state.channels.get(command.channel)
    if known is None:
        check_capacity("channels", len(state.channels), CHANNELS_MAX, "remove some")
    state.channels[command.channel] = ChannelRecord(
        name=command.channel,
        secret=command.secret,
        severity=command.severity,
        project=command.project,
        daily_at=command.daily_at,
        time_zone=command.time_zone,
        created_at_ms=command.at_ms if known is None else known.created_at_ms,
        created_by=command.actor if known is None else known.created_by,
    )


def _claim(state: ClusterState, command: ClaimNotifications) -> None:
    if command.channel not in state.channels:
        raise CommandRejected("not_found", f"there is no channel {command.channel[:80]!r}")
    if command.node not in state.nodes:
        raise CommandRejected("forbidden", f"cannot send notifications: {command.node} is not a node of this cluster")
    if not 1 <= len(command.entries) <= ENTRIES_MAX:
        raise CommandRejected(
            "invalid_request", f"cannot claim {len(command.entries)} notifications; must be 1 to {ENTRIES_MAX}"
        )
    new = 0
    for entry in command.entries:
        new += _check_entry(state, command, entry)
    check_capacity("notifications", len(state.notices) + new - 1, NOTIFICATIONS_MAX, "remove channels")
    for entry in command.entries:
        key = notification_key(command.channel, entry.alert)
        known = state.notices.get(key)
        told = NotificationState(is_firing=entry.is_firing, severity=entry.severity, since_ms=entry.since_ms)
        state.notices[key] = NotificationRecord(
            channel=command.channel,
            alert=entry.alert,
            told=None if known is None else known.told,
            claim=NotificationClaim(node=command.node, at_ms=command.at_ms, state=told),
        )


def _check_entry(state: ClusterState, command: ClaimNotifications, entry: NotificationEntry) -> bool:
    """Validate `entry` and return whether it is new."""
    check_text("the alert", entry.alert, length_max=TEXT_MAX)
    check_time("since_ms", entry.since_ms)
    known = state.notices.get(notification_key(command.channel, entry.alert))
    claim = None if known is None else known.claim
    if claim is not None and claim.node != command.node and is_fresh(claim, command.at_ms, state.schema):
        raise CommandRejected("conflict", f"{claim.node} is already notifying {command.channel} of {entry.alert}")
    return known is None


def _settle(state: ClusterState, command: SettleNotifications) -> None:
    for alert in command.alerts:
        key = notification_key(command.channel, alert)
        known = state.notices.get(key)
        if known is None or known.claim is None or known.claim.node != command.node:
            continue
        if known.claim.state.is_firing:
            state.notices[key] = NotificationRecord(channel=known.channel, alert=alert, told=known.claim.state)
        else:
            del state.notices[key]
