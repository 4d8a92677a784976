"""Delivery policy: the notifications that are due for each channel."""

import random
from typing import Any

import msgspec

from consensus.state.records.alerts import (
    ChannelRecord,
    NotificationClaim,
    NotificationRecord,
    NotificationState,
    notification_key,
)
from node.alerts.notifications.backoff import INTERVAL_S, RETRY_S, RETRY_S_MAX, ChannelBackoff
from node.alerts.notifications.delivery_policy import GONE_S, MissingAlerts, Notification, due_notifications
from node.alerts.notifications.templates import LINES_MAX, format_message
from orca.model.alerts.views import AlertDeed, AlertRule, AlertState, AlertView, PossibleCause, SilenceView
from orca.model.events import Severity
from orca.model.ids import ChannelName, NodeId, ProjectName, SecretId, ServiceId, SilenceId
from orca.model.units import Instant, WallMs

OPS = ChannelName("ops")
N1, N2 = NodeId("n-1"), NodeId("n-2")
LOOP = "crash-loop:default/web"
NOW = WallMs(1_000_000)


def view(alert: str = LOOP, **fields: Any) -> AlertView:
    known: dict[str, Any] = {
        "id": alert,
        "rule": AlertRule.CRASH_LOOP,
        "severity": Severity.ERROR,
        "state": AlertState.FIRING,
        "subject": "web",
        "since_ms": WallMs(5_000),
        "last_ms": WallMs(9_000),
        "facts": ("web was restarted 3 times: 1 copy on one.",),
        "quotes": ("web.1: exit code 1",),
        "causes": (PossibleCause(cause="its own error", because="exit code 1", command="orca logs web"),),
        "service": ServiceId("default/web"),
    }
    return AlertView(**{**known, **fields})


def over(alert: str = LOOP, **fields: Any) -> AlertView:
    return view(alert, state=AlertState.RESOLVED, resolved_at_ms=WallMs(20_000), **fields)


def channel(**fields: Any) -> ChannelRecord:
    known: dict[str, Any] = {
        "name": OPS,
        "secret": SecretId("/notify.ops"),
        "severity": Severity.WARNING,
        "created_at_ms": WallMs(0),
        "created_by": "ann",
    }
    return ChannelRecord(**{**known, **fields})


def told(is_firing: bool = True, severity: Severity = Severity.ERROR) -> NotificationState:
    return NotificationState(is_firing=is_firing, severity=severity, since_ms=WallMs(5_000))


def ask(
    *alerts: AlertView,
    before: NotificationState | None = None,
    claim: NotificationClaim | None = None,
    gone: tuple[str, ...] = (),
    of: ChannelRecord | None = None,
) -> tuple[Notification, ...]:
    notices = {}
    if before is not None or claim is not None:
        notices[notification_key(OPS, LOOP)] = NotificationRecord(channel=OPS, alert=LOOP, told=before, claim=claim)
    return due_notifications(alerts, (of or channel(),), notices, gone=gone, now_ms=NOW, node=N1).get(OPS, ())


def test_each_change_is_notified_once() -> None:
    (first,) = ask(view())
    assert (first.alert, first.state) == (LOOP, told())
    assert ask(view(), before=told()) == ()
    assert ask(view(since_ms=WallMs(6_000)), before=told()) == (), "the first event may have been forgotten since"
    (last,) = ask(over(), before=told())
    assert not last.state.is_firing
    assert ask(over()) == (), "who heard of nothing needs no end"


def test_escalation_is_notified_but_improvement_is_not() -> None:
    (worse,) = ask(view(), before=told(severity=Severity.WARNING))
    assert worse.is_worse
    assert ask(view(severity=Severity.WARNING), before=told()) == ()


def test_channel_filters_by_project_and_minimum_severity() -> None:
    assert ask(view(severity=Severity.INFO)) == ()
    assert ask(view(severity=Severity.WARNING), of=channel(severity=Severity.ERROR)) == ()
    assert ask(view(), of=channel(project=ProjectName("bank"))) == ()
    assert ask(view("node-failed:n2", service=None), of=channel(project=ProjectName("default"))) == ()
    assert len(ask(view(), of=channel(project=ProjectName("default")))) == 1


def test_silenced_alert_is_not_notified_and_acknowledged_one_only_on_resolve() -> None:
    silence = SilenceView(id=SilenceId("q"), by="ann", since_ms=WallMs(0), ends_at_ms=NOW, reason="r")
    action = AlertDeed(by="ann", at_ms=NOW)
    assert ask(view(silence=silence)) == ()
    assert ask(over(silence=silence), before=told()) == (), "it waits for the end of the silence"
    assert ask(view(acknowledged=action)) == ()
    assert ask(view(acknowledged=action), before=told(severity=Severity.WARNING)) == ()
    assert len(ask(over(), before=told())) == 1


def test_claim_of_another_node_is_respected_until_it_expires() -> None:
    fresh = NotificationClaim(node=N2, at_ms=WallMs(NOW - 1_000), state=told())
    assert ask(view(), claim=fresh) == ()
    old = NotificationClaim(node=N2, at_ms=WallMs(NOW - 60_000), state=told())
    assert len(ask(view(), claim=old)) == 1
    own = NotificationClaim(node=N1, at_ms=NOW, state=told())
    assert len(ask(view(), claim=own)) == 1, "it failed here, or this node was started again"
    (end,) = ask(over(), claim=old)
    assert not end.state.is_firing, "it may have been told that it fires"


def test_vanished_alert_resolves_after_a_delay_once_all_histories_are_known() -> None:
    vanishing = MissingAlerts()
    alerts = (view("node-failed:n3", stands_for=("unhealthy:default/db",)),)

    def look(at_s: float, *, is_blind: bool = False) -> set[str]:
        return vanishing.update((LOOP, "unhealthy:default/db"), alerts, Instant(at_s), is_blind=is_blind)

    assert look(0) == set()
    assert look(GONE_S - 1) == set()
    assert look(GONE_S) == {LOOP}, "what another alert stands for is not gone"
    assert look(GONE_S + 1, is_blind=True) == set()
    assert look(GONE_S + 2) == set(), "then it counts from the beginning"
    (end,) = ask(before=told(), gone=(LOOP,))
    assert end.view is None
    assert format_message((end,), "c").body == "The alert no longer appears in any node's events."
    assert ask(before=told()) == ()


def test_single_alert_is_detailed_and_many_are_summarized_in_one_message() -> None:
    (one,) = ask(view())
    message = format_message((one,), "home")
    assert message.title == "[orca home] error: crash-loop:default/web"
    assert message.body.splitlines() == [
        "web was restarted 3 times: 1 copy on one.",
        "> web.1: exit code 1",
        "Manual: orca/docs/troubleshooting.md#a-replica-crashes-or-is-unhealthy",
        "orca alerts show crash-loop:default/web",
    ]
    assert (message.kind, message.identity) == ("failure", "crash-loop:default/web/5000/firing/error")
    many = ask(*(view(f"unhealthy:default/s{number}", severity=Severity.WARNING) for number in range(LINES_MAX + 5)))
    digest = format_message(many, "home")
    assert digest.title == "[orca home] 45 alerts"
    assert digest.kind == "warning"
    assert digest.body.splitlines()[-3:] == ["… and 5 more", message.body.splitlines()[-2], "orca alerts"]
    (end,) = ask(over(), before=told())
    assert format_message((one, end), "home").title == "[orca home] 1 alert, 1 resolved"
    assert format_message((end,), "home").kind == "success"


def test_resolution_reads_as_good_news_alone_and_among_others() -> None:
    ended = msgspec.structs.replace(over(), resolved_at_ms=WallMs(245_000), change="web was rolled back by ann")
    (end,) = ask(ended, before=told())
    news = "This problem with web is over. The alert lasted 4m."
    assert format_message((end,), "home").body.splitlines() == [
        news,
        "Last change before it resolved: web was rolled back by ann",
        "The earlier report was: “web was restarted 3 times: 1 copy on one.”",
    ]
    assert format_message((end, end), "home").body.splitlines() == [*[f"resolved: {LOOP}: {news}"] * 2, "orca alerts"]


def test_manual_resolution_does_not_claim_that_the_problem_is_over() -> None:
    marked = AlertDeed(by="user:ann", at_ms=WallMs(9_000), reason="known")
    (end,) = ask(msgspec.structs.replace(over(), resolved_by=marked), before=told())
    lines = format_message((end,), "home").body.splitlines()
    assert lines[:2] == ["user:ann marked this problem with web as resolved.", "Reason: known"]


def test_most_severe_comes_first() -> None:
    found = ask(
        view("a", severity=Severity.WARNING), view("b", since_ms=WallMs(7_000)), view("c", since_ms=WallMs(6_000))
    )
    assert [one.alert for one in found] == ["c", "b", "a"]


def test_messages_are_rate_limited_and_failures_back_off() -> None:
    pace = ChannelBackoff(random.Random(1))
    assert pace.wait_s(Instant(0)) == 0
    pace.sent(Instant(0))
    assert pace.wait_s(Instant(1)) == INTERVAL_S - 1
    waits = []
    for _ in range(12):
        pace.failed(Instant(100))
        waits.append(pace.wait_s(Instant(100)))
    assert RETRY_S / 2 <= waits[0] <= RETRY_S
    assert RETRY_S_MAX / 2 <= waits[-1] <= RETRY_S_MAX
    pace.sent(Instant(500))
    assert pace.failures == 0


def test_notification_id_is_the_same_on_every_node() -> None:
    (one,) = ask(view())
    (again,) = ask(msgspec.structs.replace(view(), last_ms=WallMs(99_000)))
    assert one.identity == again.identity
