"""Summaries of the firing alerts, and of a period."""

import pytest

from node.alerts.ask.digest import digest
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.periods import DAY_MS, HOUR_MS, asked_period, period_between
from orca.model.alerts.views import AlertDeed, AlertState, AlertSummary, EarlierRun, PossibleCause, SummaryAuthor
from orca.model.events import EventKind, NodeEvent
from tests.unit.node.alerts.ask.test_follow_up import KNOWN
from tests.unit.node.alerts.diagnosis.impact.test_assessment import alert


def at(hour):
    return 100 * DAY_MS + round(hour * HOUR_MS)


NOW_MS = at(10)
NIGHT = period_between(at(-6), at(8), NOW_MS)
DIAGNOSED = {
    "summary": AlertSummary(text="", by=SummaryAuthor.TEMPLATE),
    "root_service": "default/db",
    "causes": (PossibleCause(cause="db is stopped", because="", command="", is_observed=True),),
}


def ended(name, since, until, **fields):
    return alert(name, state=AlertState.RESOLVED, since_ms=at(since), resolved_at_ms=at(until), **fields)


def stop(name, hour):
    fields = {"kind": EventKind.SERVICE_STOPPED, "message": f"{name} was stopped by ci", "actor": "ci"}
    return NodeEvent(sequence=1, at_ms=at(hour), node="n", service=f"default/{name}", **fields)


def summarize(period, *alerts, **facts):
    return digest(Facts(now_ms=NOW_MS, alerts=alerts, **facts), period, None, ())


def texts(statements):
    return [statement.text for statement in statements]


@pytest.mark.parametrize(
    ("questions", "offset_hours", "hours", "text"),
    [
        (["what happened last night?"], 0, (-6, 8), "between 18:00 yesterday and 08:00 today"),
        (["what happened last night?"], 5.5, (-11.5, 2.5), "between 18:00 yesterday and 08:00 today"),
        (["what broke tonight?"], -8, (2, 10), "since 18:00 yesterday"),
        (["what happened since yesterday?"], 0, (-24, 10), "since 00:00 yesterday"),
        (["is store ok", "summarize the last 2 hours"], 3, (8, 10), "in the last 2h"),
        (["what happened today?", "and yesterday?"], 0, (-24, 0), "between 00:00 yesterday and 00:00 today"),
    ],
)
def test_period_is_read_on_the_clock_of_the_asker(questions, offset_hours, hours, text):
    question = parse_conversation(questions[:-1], questions[-1], KNOWN)
    assert question.is_summary
    period = asked_period(question.time_range, question.span_s, NOW_MS, round(offset_hours * 3600))
    assert period[:3] == (*map(at, hours), text)


def test_alerts_of_one_root_are_one_incident_with_the_change_before_it():
    alerts = (ended("api", 2, 3, **DIAGNOSED), ended("web", 2.5, 4, **DIAGNOSED), ended("later", 9, 9.5))
    found = summarize(NIGHT, *alerts, events=(stop("db", 1.9), stop("blog", 5), stop("wiki", 9)))
    assert found.headline == "1 incident is recorded between 16h and 2h ago. No alerts are firing now."
    assert texts(found.broken) == [
        (
            "api began to return errors 8h ago, and that ended within 2h. The incident included web. "
            "The cause at the time: db is stopped."
        )
    ]
    assert texts(found.changed) == ["db was stopped by ci, 8h6m ago.", "blog was stopped by ci, 5h ago."]
    assert found.first_step is None


def test_facts_of_a_night_have_its_times_of_day_and_no_guess():
    guess = (PossibleCause(cause="a file is missing", because="", command=""),)
    still_open = alert("web", since_ms=at(5), **(DIAGNOSED | {"causes": guess, "root_service": None}))
    night = period_between(at(-6), at(8), NOW_MS, 3600)

    found = summarize(night, ended("api", 2, 3, **DIAGNOSED), still_open, events=(stop("db", 1.9),))

    assert found.overview.facts == (
        "web began to return errors at 06:00, and its alert is still open.",
        "api began to return errors at 03:00, and that ended within 1h. The cause at the time: db is stopped.",
        "db was stopped by ci, at 02:54.",
    )


def test_outage_that_is_over_is_not_called_open_while_its_alert_settles():
    found = summarize(NIGHT, alert("web", since_ms=at(5), is_recovering=True))
    assert found.overview.facts == ("web began to return errors at 05:00, and that is over.",)


def test_change_before_the_worst_incident_is_not_displaced_by_newer_ones():
    hours = {"worst": 5, "b": 6, "c": 7, "d": 8}
    alerts = [alert(name, since_ms=at(hour)) for name, hour in hours.items()]
    found = summarize(None, *alerts, events=tuple(stop(name, hour) for name, hour in hours.items()))
    assert found.changed[0].text == "worst was stopped by ci, 5h ago."


def test_earlier_occurrence_does_not_get_the_present_cause():
    earlier = EarlierRun(alert="error-surge:default/web", since_ms=at(1), until_ms=at(2))
    found = summarize(NIGHT, alert(since_ms=at(9), earlier=(earlier,), **DIAGNOSED))
    assert texts(found.broken) == ["web began to return errors 9h ago, and that ended within 1h."]


def test_first_step_skips_what_someone_has_taken_on_and_no_alert_is_hidden():
    taken = alert("a", acknowledged=AlertDeed(by="ci", at_ms=1))
    found = summarize(None, taken, *(alert(name, next_step="Fix the code.") for name in "bcdefghijkl"))
    assert found.first_step.text == "Look at b first. Fix the code."
    assert found.broken[-1].text == "Further incidents involved k and l."


def test_period_that_was_not_fully_read_says_so():
    assert summarize(NIGHT, events_from_ms=at(7)).gaps == (
        "The events that were read begin 3h ago; earlier ones may be missing.",
    )
