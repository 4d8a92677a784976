"""The safe actions offered for each alert."""

import re
from itertools import product
from typing import Any

import msgspec
import pytest

from node.alerts.diagnosis.headline import alert_headline
from node.alerts.remediation_policy import allowed
from node.alerts.remedies import remedies_of, why_no_remedy
from orca.config import AutoRemediateSection
from orca.model.alerts.incident_evidence import ChangeSupport, RecentChange
from orca.model.alerts.remedies import CauseFix, Remedy, RemedyAction
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind, PossibleCause
from orca.model.events import Severity
from orca.model.ids import ServiceId, SpecRevision
from tests.support.node.api.fake_node import spec
from tests.support.orca.commands.views import NOW_MS, allocation_view, service
from tests.unit.node.alerts.diagnosis.impact.test_assessment import alert as surge

R, S = AlertRule, ChangeSupport
ROLL_BACK = CauseFix(action=RemedyAction.ROLLBACK, service=ServiceId("default/web"))
LIMITED: dict[str, Any] = {"resources": {"memory_bytes": 2**27}}
STOP_FIRST = {"order": "stop-first", "max_surge": 0, "max_unavailable": 1}


def offered(
    rule: AlertRule,
    *,
    support=S.LIKELY,
    completed: tuple[int, ...] = (1, 2),
    ready: bool = True,
    causes=(),
    **fields: Any,
) -> tuple[Remedy, ...]:
    """For an alert that began after revision 3 was deployed."""
    change = RecentChange(service="default/web", revision=3, at_ms=NOW_MS, key="", text="", support=support)
    alert = AlertView(
        id=f"{rule.value}:default/web",
        rule=rule,
        severity=Severity.WARNING,
        state=AlertState.FIRING,
        subject="web",
        since_ms=NOW_MS,
        last_ms=NOW_MS,
        changes=(change,),
        causes=causes or caused_by(CauseKind.OTHER, ROLL_BACK if change.is_blamed else None),
        facts=("it is so.",),
        service=ServiceId("default/web"),
    )
    view = service(
        "web", allocation_view("web", 0, 3, ready=ready), allocation_view("web", 1, 3, ready=ready), revision=3
    )
    return remedies_of(alert, view, spec("web", **fields), [SpecRevision(one) for one in completed])


def actions(rule: AlertRule, **fields: Any) -> list[str]:
    return [one.action.value for one in offered(rule, **fields)]


@pytest.mark.parametrize(
    ("rule", "fields", "expected"),
    [
        (R.CRASH_LOOP, {}, ["rollback"]),
        (R.CRASH_LOOP, {"completed": ()}, []),
        (R.CRASH_LOOP, {"completed": (3,)}, []),
        (R.CRASH_LOOP, {"support": S.POSSIBLE}, []),
        (R.ROLLOUT_FAILED, {"support": S.POSSIBLE}, []),
        (R.OUT_OF_MEMORY, LIMITED, ["rollback", "raise-memory"]),
        (R.OUT_OF_MEMORY, {**LIMITED, "support": S.POSSIBLE}, ["raise-memory"]),
        (R.OUT_OF_MEMORY, {"support": S.POSSIBLE}, []),
        (R.QUEUE_FULL, {}, ["rollback", "scale"]),
        (R.QUEUE_FULL, {"ready": False}, ["rollback"]),
        (R.QUEUE_FULL, {"singleton": {}, "deploy": STOP_FIRST}, ["rollback"]),
        (R.SLOW_ANSWERS, {"support": S.POSSIBLE}, []),
        (R.SLOW_ANSWERS, {"support": S.UNRELATED}, ["restart"]),
        (R.WORK_STALLED, {}, ["rollback"]),
        (R.WORK_STALLED, {"support": S.POSSIBLE}, ["restart"]),
        (R.UNHEALTHY, {}, ["rollback"]),
        (R.UNHEALTHY, {"support": S.POSSIBLE}, ["restart"]),
        (R.NODE_FAILED, {"support": S.POSSIBLE}, []),
        (R.DISK_PRESSURE, {"support": S.POSSIBLE}, []),
    ],
)
def test_alert_lists_matching_actions_most_likely_first(
    rule: AlertRule, fields: dict[str, Any], expected: list[str]
) -> None:
    assert actions(rule, **fields) == expected


def test_action_has_all_required_arguments() -> None:
    back, more = offered(R.OUT_OF_MEMORY, **LIMITED)
    assert (back.revision, more.memory_bytes) == (2, 2**28)
    assert more.text == "raise the memory limit of web from 128 MiB to 256 MiB"
    (scale,) = offered(R.QUEUE_FULL, support=S.POSSIBLE)
    assert (scale.action, scale.replicas) == (RemedyAction.SCALE, 3)


def test_resolved_or_stopped_alert_has_no_actions() -> None:
    view = service("web", allocation_view("web", 0, 3, ready=True), revision=3)
    alert = AlertView(
        id="x",
        rule=R.UNHEALTHY,
        severity=Severity.ERROR,
        state=AlertState.RESOLVED,
        subject="web",
        since_ms=NOW_MS,
        last_ms=NOW_MS,
        facts=("",),
        service=view.id,
    )
    assert remedies_of(alert, view, spec("web"), ()) == ()
    firing = msgspec.structs.replace(alert, state=AlertState.FIRING)
    stopped = msgspec.structs.replace(view, is_stopped=True)
    assert remedies_of(firing, view, spec("web"), ())
    assert remedies_of(firing, stopped, spec("web"), ()) == ()


def caused_by(kind, fix=None):
    cause = PossibleCause(
        cause="", because="", command="orca logs web", kind=kind, is_observed=kind is not CauseKind.OTHER
    )
    return (cause if fix is None else cause.fixed_by(fix),)


@pytest.mark.parametrize(
    ("kind", "fix", "expected"),
    [
        (CauseKind.CPU_LIMIT, None, ["scale"]),
        (CauseKind.CONNECTION_LIMIT, None, []),
        (CauseKind.PROCESS_LIMIT, None, ["restart"]),
        (CauseKind.APPLICATION_ERROR, ROLL_BACK, ["rollback"]),
        (CauseKind.INVALID_CONFIG, None, []),
    ],
)
def test_action_follows_the_cause(kind, fix, expected):
    support = S.LIKELY if fix else S.UNRELATED
    assert actions(R.SLOW_ANSWERS, causes=caused_by(kind, fix), support=support) == expected


def test_text_of_a_command_decides_nothing():
    cause = PossibleCause(cause="", because="", command="orca rollback web")
    assert actions(R.ERROR_SURGE, causes=(cause,)) == []
    assert actions(R.ERROR_SURGE, causes=(msgspec.structs.replace(cause, command="", fix=ROLL_BACK),)) == ["rollback"]


@pytest.mark.parametrize(
    ("kind", "reason"),
    [(CauseKind.DISK_FULL, "no space"), (CauseKind.REPLICATION, "same standbys")],
)
@pytest.mark.parametrize("rule", [R.ERROR_SURGE, R.SLOW_ANSWERS, R.UNHEALTHY, R.QUEUE_FULL])
def test_cause_outside_the_replicas_has_no_action_even_after_a_deploy(rule, kind, reason):
    causes = caused_by(kind)
    assert actions(rule, causes=causes) == []
    assert reason in why_no_remedy(surge(causes=causes))


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({"is_stopped": True}, ["start"]), ({"replicas": 0}, ["scale"]), ({"is_stopped": True, "restore": "running"}, [])],
)
def test_only_an_operator_brings_back_a_stopped_dependency(fields, expected):
    root = msgspec.structs.replace(service("redis"), **fields)
    fix = CauseFix(action=RemedyAction.START if root.is_stopped else RemedyAction.SCALE, service=root.id)
    alert = surge(root_service=root.id, causes=caused_by(CauseKind.DEPENDENCY_DOWN, fix))
    found = remedies_of(alert, root, spec("redis"), ())
    assert [(remedy.action.value, remedy.service) for remedy in found] == [(action, root.id) for action in expected]
    assert allowed(found, AutoRemediateSection(actions=(RemedyAction.SCALE,))) is None


@pytest.mark.parametrize("support", S)
def test_only_a_confirmed_change_is_rolled_back_unattended(support):
    remedy = allowed(offered(R.CRASH_LOOP, support=support), AutoRemediateSection(actions=(RemedyAction.ROLLBACK,)))
    assert (remedy is not None) == (support is S.CONFIRMED)


def test_no_fix_rules_out_what_it_advises():
    wordings = ("restart", "roll ?back", "scale|(more|add) replicas(?! make it worse)")
    fixes = [msgspec.structs.replace(ROLL_BACK, action=action) for action in RemedyAction]
    for kind, fix, node in product(set(CauseKind) - {CauseKind.OTHER}, (*fixes, None), ("", "n1")):
        alert = surge(causes=caused_by(kind, fix), root_node=node, facts=("It fails.",))
        advice = alert_headline(alert, None).next_step
        refusal = why_no_remedy(alert)
        for wording in wordings:
            assert not all(re.search(wording, text, re.IGNORECASE) for text in (refusal, advice)), (refusal, advice)
        assert fix is None or "No change to a service" not in refusal
