"""Acknowledgements, manual resolution and silences in the alert list."""

import msgspec
import pytest

from consensus.state.records.alerts import AlertActionRecord, AlertMarkRecord
from node.alerts.acknowledgements import resolutions, silence_matches, with_operator_actions
from node.alerts.rule_docs import rule_views
from node.alerts.rule_engine import evaluate, service_of
from node.monitoring.alert_rules import RULES
from orca.model.alerts.views import AlertRule, AlertState, AlertView, SilenceView
from orca.model.events import EventKind
from orca.model.ids import ProjectName, ServiceId, SilenceId
from orca.model.units import WallMs
from tests.unit.node.alerts.test_rule_engine import MEMBERS, N1, N2, NAMES, WEB, History

K = EventKind
LOOP = "crash-loop:default/web"


def action(at_s: float, ends_s: float | None = None) -> AlertActionRecord:
    ends_at_ms = None if ends_s is None else WallMs(int(ends_s * 1000))
    return AlertActionRecord(at_ms=WallMs(int(at_s * 1000)), actor="ann", reason="why", ends_at_ms=ends_at_ms)


def looked(history: History, now_s: float, mark: AlertMarkRecord, *silences: SilenceView) -> dict[str, AlertView]:
    marks, now_ms = {mark.alert: mark}, WallMs(int(now_s * 1000))
    found = evaluate(history.events, now_ms, NAMES, MEMBERS, resolutions(marks))
    return {one.id: one for one in with_operator_actions(found, marks, silences, now_ms)}


def looping(*at_s: float) -> History:
    history = History()
    for at in at_s:
        history.crash(at)
    return history


def test_acknowledgement_lasts_until_the_alert_resolves() -> None:
    history = looping(10, 20, 30)
    mark = AlertMarkRecord(alert=LOOP, acknowledged=action(40))
    first = looked(history, 50, mark)[LOOP].acknowledged
    assert first is not None
    assert (first.by, first.reason) == ("ann", "why")
    history.tell(60, K.SERVICE_REMOVED)
    assert looked(history, 70, mark)[LOOP].acknowledged is None
    for at in (80, 90, 100):
        history.crash(at)
    assert looked(history, 101, mark)[LOOP].state is AlertState.FIRING
    assert looked(history, 101, mark)[LOOP].acknowledged is None


def test_timed_acknowledgement_expires() -> None:
    mark = AlertMarkRecord(alert=LOOP, acknowledged=action(40, 60))
    assert looked(looping(10, 20, 30), 59, mark)[LOOP].acknowledged is not None
    assert looked(looping(10, 20, 30), 60, mark)[LOOP].acknowledged is None


def test_manual_resolve_ends_the_alert_and_later_events_count_again() -> None:
    history = looping(10, 20, 30)
    mark = AlertMarkRecord(alert=LOOP, resolved=action(40))
    alert = looked(history, 50, mark)[LOOP]
    assert (alert.state, alert.resolved_at_ms) == (AlertState.RESOLVED, 40_000)
    assert alert.resolved_by is not None
    assert alert.resolved_by.by == "ann"
    history.crash(60)
    history.crash(70)
    assert LOOP not in looked(history, 71, mark), "two are no loop: those before were said to be over"
    history.crash(80)
    again = looked(history, 81, mark)[LOOP]
    assert (again.state, again.since_ms, again.resolved_by) == (AlertState.FIRING, 80_010, None)


def test_auto_resolved_alert_has_no_resolver() -> None:
    history = looping(10, 20, 30)
    history.tell(35, K.SERVICE_REMOVED)
    assert looked(history, 50, AlertMarkRecord(alert=LOOP, resolved=action(40)))[LOOP].resolved_by is None


def silence(**fields: object) -> SilenceView:
    known = {"id": "q", "by": "ann", "since_ms": 0, "ends_at_ms": 9_000_000, "reason": "r"}
    return msgspec.convert({**known, **fields}, SilenceView)


@pytest.mark.parametrize(
    ("fields", "does"),
    [
        ({"service": WEB}, True),
        ({"service": "default/db"}, False),
        ({"project": "default"}, True),
        ({"project": "bank"}, False),
        ({"node": N1}, True),
        ({"node": N2}, False),
        ({"rule": "crash-loop"}, True),
        ({"service": WEB, "rule": "unhealthy"}, False),
    ],
)
def test_silence_matches_only_if_all_its_fields_match(fields: dict[str, object], does: bool) -> None:
    alert = looked(looping(10, 20, 30), 40, AlertMarkRecord(alert=LOOP), silence(**fields))[LOOP]
    assert (alert.silence is not None) == does
    assert alert.state is AlertState.FIRING, "it is shown all the same"


def test_node_silence_covers_only_that_node() -> None:
    history = looping(10, 20, 30)
    for at in (11, 21, 31):
        history.crash(at, "b", node=N2)
    mark = AlertMarkRecord(alert=LOOP)
    assert looked(history, 40, mark, silence(node=N1))[LOOP].silence is None
    history = History()
    history.member(1, K.MEMBER_FAILED, name="two")
    (dead,) = looked(history, 40, mark, silence(node=N2)).values()
    assert dead.silence is not None
    assert dead.nodes == (N2,), "it is about the member, not about who noticed"


def test_silence_that_lasts_longest_is_shown() -> None:
    short, long = silence(id="a", ends_at_ms=50_000), silence(id="b", ends_at_ms=60_000)
    alert = looked(looping(10, 20, 30), 40, AlertMarkRecord(alert=LOOP), long, short)[LOOP]
    assert alert.silence == long
    assert not silence_matches(silence(project=ProjectName("x")), alert)


def test_dead_node_alert_suppresses_alerts_local_to_it() -> None:
    history = looping(10, 20, 30)
    history.tell(12, K.RUNTIME_UP, "docker is up", service=None)
    history.tell(13, K.RUNTIME_DOWN, "docker is down", service=None)
    history.tell(14, K.ALLOCATION_UNHEALTHY, allocation="z", service=ServiceId("default/db"), node=N2)
    assert set(looked(history, 60, AlertMarkRecord(alert=LOOP))) == {
        LOOP,
        "runtime-down:n-1/docker",
        "unhealthy:default/db",
    }
    for observer in (N1, N2):
        history.member(61, K.MEMBER_FAILED, node=observer, name="one")
    found = looked(history, 62, AlertMarkRecord(alert=LOOP))
    assert set(found) == {"node-failed:one", "unhealthy:default/db"}
    assert set(found["node-failed:one"].stands_for) == {LOOP, "runtime-down:n-1/docker"}
    history.member(70, K.MEMBER_JOINED, name="one")
    assert LOOP in looked(history, 71, AlertMarkRecord(alert=LOOP)), "what it hid is there when it is back"


def test_every_rule_message_uses_its_own_metrics() -> None:
    views = {one.rule: one for one in rule_views()}
    assert set(views) == set(AlertRule) == {one.rule for one in RULES}
    assert views[AlertRule.CRASH_LOOP].fires == (
        "on the third allocation.restarting warning of one replica within 10m, excluding out-of-memory kills"
    )
    assert AlertRule.NODE_FAILED in views[AlertRule.CRASH_LOOP].hidden_by
    assert all("orca alerts resolve" in one.ends for one in views.values())


def test_alert_id_identifies_its_service() -> None:
    assert service_of(LOOP) == WEB
    assert service_of("node-failed:default/web") is None
    assert service_of("nonsense") is None
    assert SilenceId("q") == silence().id
