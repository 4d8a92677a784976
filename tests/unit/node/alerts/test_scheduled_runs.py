"""The runs of a scheduled service share one alert."""

import pytest

from node.alerts.diagnosis.timeline import timeline_of
from node.alerts.event_retention import RetainedEvents
from node.alerts.rule_engine import evaluate
from orca.model.events import EventKind, NodeEvent, Severity

K = EventKind
MANUAL = "shop/export-run-9e4cd7"


def of_run(minute, kind, name="export", **rest):
    service = f"shop/{name}-2026122812{minute:02}"
    return {"service": service, "kind": kind, "allocation": service, "node": f"n-{minute}", **rest}


def events_of(*steps):
    return [NodeEvent(sequence=at, at_ms=at, message="text", **one) for at, one in enumerate(steps)]


def states(events):
    return [(one.id.partition(":")[2], one.state.value) for one in evaluate(events, 100, {}, frozenset())]


@pytest.mark.parametrize(
    "failure",
    [
        of_run(5, K.ALLOCATION_FAILED),
        of_run(5, K.ROLLOUT_FAILED),
        of_run(5, K.ALLOCATION_EXITED, is_out_of_memory=True),
        of_run(5, K.FIGURE_EXCEEDED, figure="run_timed_out"),
    ],
)
@pytest.mark.parametrize(
    ("later", "state"),
    [
        (of_run(6, K.ALLOCATION_COMPLETED), "resolved"),
        (of_run(6, K.ROLLOUT_COMPLETED, exit_code=0), "resolved"),
        (of_run(6, K.ROLLOUT_COMPLETED), "firing"),
        (of_run(5, K.SERVICE_REMOVED, actor="admin"), "resolved"),
        (of_run(6, K.ALLOCATION_COMPLETED, service=MANUAL, subject="shop/export"), "resolved"),
        (of_run(6, K.ALLOCATION_COMPLETED, service=MANUAL), "firing"),
        (of_run(6, K.SERVICE_REMOVED, service=MANUAL, actor="admin"), "firing"),
        (of_run(5, K.ALLOCATION_COMPLETED), "firing"),
        (of_run(6, K.ALLOCATION_COMPLETED, "import"), "firing"),
        (of_run(6, K.SERVICE_DEPLOYED, actor="schedule"), "firing"),
        (of_run(5, K.SERVICE_REMOVED, actor="schedule"), "firing"),
    ],
)
def test_only_a_later_success_or_an_operator_resolves_it(failure, later, state):
    assert states(events_of(failure, later)) == [("shop/export", state)]


@pytest.mark.parametrize("failure", [K.ALLOCATION_FAILED, K.ROLLOUT_FAILED])
@pytest.mark.parametrize(
    ("rollback", "state"),
    [
        ({"service": "shop/web"}, "resolved"),
        ({"service": "shop/web", "severity": Severity.WARNING}, "firing"),
        ({"service": "shop/api"}, "firing"),
    ],
)
def test_failed_deploy_job_resolves_when_an_operator_rolls_its_service_back(failure, rollback, state):
    failed = {"service": "shop/web-before", "kind": failure, "node": "n-1"}
    events = events_of(failed, {"kind": K.SERVICE_ROLLED_BACK, "node": "n-1", **rollback})
    assert states(events) == [("shop/web-before", state)]


def test_success_on_another_node_is_retained():
    retained = []
    for one in events_of(*(of_run(it, K.ALLOCATION_FAILED) for it in (1, 2)), of_run(3, K.ALLOCATION_COMPLETED)):
        node = RetainedEvents()
        node.take([one])
        retained += node.events
    assert states(retained) == [("shop/export", "resolved")]


@pytest.mark.parametrize("subject", ["shop/export", ""])
def test_manual_run_joins_the_alert_only_with_the_usual_command(subject):
    failed = of_run(1, K.ALLOCATION_FAILED, service=MANUAL, subject=subject)
    removed = of_run(1, K.SERVICE_REMOVED, service=MANUAL, actor="admin")
    assert states(events_of(failed, removed)) == [(subject or MANUAL, "resolved")]


def test_alert_describes_the_last_run_and_dates_each_run_by_its_own_failure():
    events = events_of(
        of_run(0, K.ALLOCATION_COMPLETED), of_run(1, K.ALLOCATION_FAILED), of_run(2, K.ALLOCATION_FAILED)
    )
    (alert,) = evaluate(events, 100, {}, frozenset())
    assert alert.facts == (
        "shop/export-202612281202 failed permanently: 1 replica on n-2.",
        "At least 2 runs have failed since the last success.",
    )
    timeline = timeline_of(alert, {alert.id: alert}, (), {}, {event.service: [event] for event in events})
    assert [(step.at_ms, step.text) for step in timeline] == [
        (run.at_ms, f"{run.service} failed") for run in events[1:]
    ]
