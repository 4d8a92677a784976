"""An alert that outlasts a rollback or a fixing deploy blames neither, unless the failure goes on."""

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.impact.measurement import measure
from node.core.monitoring.traffic_report import RecentRequests, Rejection, TrafficStep
from node.monitoring.timeseries.handovers import RequestTimes
from orca.model.alerts.views import AlertRule
from orca.model.services.views import RolloutState
from tests.unit.node.alerts.diagnosis.test_change_causes import BUG, IMAGE, SINCE_MS, deployed, web, with_remedies
from tests.unit.node.alerts.diagnosis.test_offered_fixes import BACK, BIG_HEADER, front, with_view
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE

ROLLBACK = ("source.image", "app:2", "app:1")
FIX = ("source.image", "app:2", "app:3")
NOW_MS = SINCE_MS + 100_000


def replaced(seen, change, began_s, state=RolloutState.COMPLETED):
    """Deploy a faulty image, and then `change`, whose rollout takes 5 s. Times count from the alert."""
    seen = deployed(deployed(seen, IMAGE, ago_s=60), change, ago_s=-began_s)
    seen = replace(seen, revisions=(replace(seen.revisions[0], is_rollback=change is ROLLBACK), *seen.revisions[1:]))
    began_ms = SINCE_MS + 1000 * began_s
    rollout = replace(seen.view.rollout, state=state, started_at_ms=began_ms, ended_at_ms=began_ms + 5000)
    return replace(with_view(seen, rollout=rollout), now_ms=NOW_MS, onset_ms=SINCE_MS - 45_000)


def requests(last_bad_s, last_s):
    return RequestTimes(SINCE_MS + 1000 * last_s, SINCE_MS + 1000 * last_bad_s)


@pytest.mark.parametrize("rule", [SURGE, AlertRule.SLOW_ANSWERS, AlertRule.REQUESTS_REJECTED])
@pytest.mark.parametrize("change", [ROLLBACK, FIX])
@pytest.mark.parametrize(
    ("began_s", "traffic"),
    [
        pytest.param(20, requests(24, 90), id="requests succeed"),
        pytest.param(20, requests(24, 24), id="nobody has come since"),
        pytest.param(-2, requests(2, 90), id="alert fired during the rollout"),
        pytest.param(-15, requests(-20, -20), id="older node fired afterwards"),
    ],
)
def test_revision_that_ended_the_failure_is_not_blamed(rule, change, began_s, traffic):
    view, remedies = with_remedies(replaced(web(rule=rule), change, began_s), traffic=traffic)
    assert "No request has been affected since revision 3 of web took over." in view.headline
    assert (view.is_recovering, view.blamed_change, remedies) == (True, None, [])


def test_backend_that_was_fixed_is_not_rolled_back():
    seen = replace(front(BIG_HEADER), now_ms=NOW_MS)
    view, remedies = with_remedies(seen, replaced(BACK, FIX, 20), traffic=requests(24, 90))
    assert (view.is_recovering, remedies) == (True, [])


@pytest.mark.parametrize("traffic", [requests(90, 90), pytest.param(None, id="a node did not report")])
def test_fix_that_is_not_known_to_help_is_undone_with_the_fault(traffic):
    view, remedies = with_remedies(replaced(web(BUG), FIX, 20), traffic=traffic)
    assert (view.is_recovering, [remedy.revision for remedy in remedies]) == (False, [1])


def test_fix_that_is_still_rolling_out_is_left_to_finish():
    seen = replaced(web(BUG), FIX, 20, RolloutState.PROGRESSING)
    view, remedies = with_remedies(seen, traffic=requests(24, 24))
    assert (view.is_recovering, remedies) == (False, [])


def test_errors_that_began_with_a_deploy_count_against_it_on_a_site_that_fell_silent():
    view, remedies = with_remedies(replaced(web(BUG), FIX, -5), traffic=requests(0, 0))
    assert (view.is_recovering, [remedy.revision for remedy in remedies]) == (False, [2])


@pytest.mark.parametrize("rule", [SURGE, LOOP])
def test_restored_revision_that_fails_is_not_rolled_back_to_the_faulty_one(rule):
    view, remedies = with_remedies(replaced(web(BUG, rule=rule), ROLLBACK, -30), traffic=requests(90, 90))
    assert "TypeError" in view.headline
    assert "orca rollback" not in view.headline
    assert (view.is_recovering, remedies) == (False, [])


def test_faulty_image_that_is_deployed_again_after_a_rollback_is_blamed():
    seen = deployed(replaced(web(BUG), ROLLBACK, -30), IMAGE, ago_s=10)
    view, remedies = with_remedies(seen, traffic=requests(90, 90))
    assert (view.blamed_change.revision, [remedy.revision for remedy in remedies]) == (4, [3])


def test_rollback_to_code_that_does_not_fit_the_schema_is_blamed():
    _, remedies = with_remedies(replaced(web("ERROR no such column: a"), ROLLBACK, -30), traffic=requests(90, 90))
    assert [remedy.revision for remedy in remedies] == [2]


def test_crashes_of_a_replaced_revision_count_against_it():
    seen = replaced(web(BUG, rule=LOOP), FIX, -2, RolloutState.PROGRESSING)
    view, remedies = with_remedies(replace(seen, failures=(replace(seen.failures[0], revision=2),)))
    assert "revision 2 of web" in view.headline
    assert remedies == []


def test_last_bad_request_is_found_on_a_quiet_route_and_among_rejections():
    steps = (TrafficStep(-90, 1, 1, {1: 1}), *(TrafficStep(at_s, 50, 0, {1: 50}) for at_s in range(-55, 1, 5)))
    assert measure([RecentRequests(steps=steps)], NOW_MS).times == RequestTimes(NOW_MS, NOW_MS - 90_000, NOW_MS)

    report = RecentRequests(steps=steps, rejections=(Rejection("/upload", 413, 0.1, -30),))
    assert measure([report], NOW_MS).times.last_bad_ms == NOW_MS - 30_000
