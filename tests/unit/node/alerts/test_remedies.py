"""The safe actions offered for each alert."""

import re
from itertools import product
from typing import Any

import msgspec
import pytest

from node.alerts.diagnosis.summary_parts import alert_brief
from node.alerts.remediation_policy import allowed
from node.alerts.remedies import remedies_of, why_no_remedy
from orca.config import AutoRemediateSection
from orca.model.alert import AlertRule, AlertState, AlertView, CauseKind, PossibleCause
from orca.model.event import Severity
from orca.model.ids import ServiceId, SpecRevision
from orca.model.incident_evidence import ChangeSupport, RecentChange
from orca.model.remedy import Remedy, RemedyAction
from tests.support.node.api.fake_node import spec
from tests.support.orca.commands.views import NOW_MS, allocation_view, service
from tests.unit.node.alerts.diagnosis.impact.test_assessment import alert as surge

R, S = AlertRule, ChangeSupport
LIMITED: dict[str, Any] = {"resources": {"memory_bytes": 2**27}}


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
        severity=Severity.ERROR,
        state=AlertState.FIRING,
        subject="web",
        since_ms=NOW_MS,
        last_ms=NOW_MS,
        changes=(change,),
        causes=causes or caused_by(CauseKind.OTHER, "orca rollback web"),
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
        (R.QUEUE_FULL, {}, ["scale"]),
        (R.QUEUE_FULL, {"ready": False}, []),
        (R.QUEUE_FULL, {"singleton": {}, "deploy": {"order": "stop-first", "max_surge": 0, "max_unavailable": 1}}, []),
        (R.SLOW_ANSWERS, {"support": S.POSSIBLE}, []),
        (R.UNHEALTHY, {}, ["rollback"]),
        (R.UNHEALTHY, {"support": S.POSSIBLE}, ["restart"]),
        (R.NODE_FAILED, {}, []),
        (R.DISK_PRESSURE, {}, []),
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
    (scale,) = offered(R.QUEUE_FULL)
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
    )
    assert remedies_of(alert, view, spec("web"), ()) == ()
    firing = msgspec.structs.replace(alert, state=AlertState.FIRING)
    stopped = msgspec.structs.replace(view, is_stopped=True)
    assert remedies_of(firing, view, spec("web"), ())
    assert remedies_of(firing, stopped, spec("web"), ()) == ()


def caused_by(kind, command=""):
    return (PossibleCause(cause="", because="", command=command, kind=kind),)


@pytest.mark.parametrize(
    ("kind", "command", "expected"),
    [
        (CauseKind.CPU_LIMIT, "", ["scale"]),
        (CauseKind.CONNECTION_LIMIT, "", []),
        (CauseKind.OPEN_FILES_LIMIT, "", ["restart"]),
        (CauseKind.APPLICATION_ERROR, "orca rollback web", ["rollback"]),
        (CauseKind.INVALID_CONFIG, "orca secrets ls", []),
    ],
)
def test_action_follows_the_cause(kind, command, expected):
    assert actions(R.SLOW_ANSWERS, causes=caused_by(kind, command)) == expected


@pytest.mark.parametrize(
    ("kind", "reason"),
    [
        (CauseKind.AUTHENTICATION, "same credentials"),
        (CauseKind.DISK_FULL, "no space"),
        (CauseKind.LOCKED, "same lock"),
    ],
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
    found = remedies_of(
        surge(root_service=root.id, causes=caused_by(CauseKind.DEPENDENCY_DOWN)), root, spec("redis"), ()
    )
    assert [(remedy.action.value, remedy.service) for remedy in found] == [(action, root.id) for action in expected]
    assert allowed(found, AutoRemediateSection(actions=(RemedyAction.SCALE,))) is None


@pytest.mark.parametrize("support", S)
def test_only_a_confirmed_change_is_rolled_back_unattended(support):
    remedy = allowed(offered(R.CRASH_LOOP, support=support), AutoRemediateSection(actions=(RemedyAction.ROLLBACK,)))
    assert (remedy is not None) == (support is S.CONFIRMED)


def test_no_fix_rules_out_what_it_advises():
    wordings = ("restart", "roll ?back", "scale|(more|add) replicas(?! make it worse)")
    commands = ("restart", "rollback", "scale", "start", "logs")
    for kind, command, node in product(CauseKind, commands, ("", "n1")):
        alert = surge(causes=caused_by(kind, f"orca {command} web"), root_node=node, facts=("It fails.",))
        advice = alert_brief(alert, None).next_step
        refusal = why_no_remedy(alert)
        for wording in wordings:
            assert not all(re.search(wording, text, re.IGNORECASE) for text in (refusal, advice)), (refusal, advice)
        assert command == "logs" or "No change to a service" not in refusal
