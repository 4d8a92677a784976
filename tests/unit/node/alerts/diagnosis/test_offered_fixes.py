"""From an incident to the fixes that an operator is offered, of which automatic remediation takes none."""

import pytest
from msgspec.structs import replace

from node.alerts.diagnosis.observations import SecretChange
from node.alerts.remediation_policy import allowed
from node.alerts.remedies import why_no_remedy
from orca.config import AutoRemediateSection
from orca.model.alerts.remedies import RemedyAction
from orca.model.alerts.views import AlertRule
from orca.model.ids import display_name
from orca.model.services.views import RolloutState
from orca.model.spec.service import MountSpec, ScheduleSpec
from tests.unit.node.alerts.diagnosis.test_change_causes import (
    BUG,
    IMAGE,
    REDIS,
    SINCE_MS,
    THEME,
    WRONG_TYPE,
    client,
    deployed,
    web,
    with_remedies,
)
from tests.unit.node.alerts.diagnosis.test_root_cause import LOOP, SURGE, service, stopped

EVERYTHING = AutoRemediateSection(actions=tuple(set(RemedyAction) - {RemedyAction.START}))
STALLED = AlertRule.WORK_STALLED
UPSTREAM = 'while reading response header from upstream, upstream: "http://198.18.0.7:8000/"'
BIG_HEADER = f"[error] upstream sent too big header {UPSTREAM}"
TIMED_OUT = f"[error] upstream timed out (110: Connection timed out) {UPSTREAM}"
BACK = service("back", 8000)


def front(line):
    return service("front", 80, line, rule=SURGE, env={"BACKEND": "http://back:8000"})


def with_view(seen, **fields):
    return replace(seen, view=replace(seen.view, **fields))


def rolling_out(seen):
    return with_view(seen, rollout=replace(seen.view.rollout, state=RolloutState.PROGRESSING))


def offers(*services):
    """Return the remedies, with a question mark after each that is only something to try."""
    remedies = with_remedies(*services)[1]
    return [f"{one.action.value} {display_name(one.service)}{'?' if one.is_guess else ''}" for one in remedies]


UNHEALTHY = service("web", 80, rule=AlertRule.UNHEALTHY, failure="HTTP 503")
IMPORTER = deployed(client("importer"), IMAGE)
MIGRATION = replace(service("web-before", 80, BUG, rule=LOOP), rollback=web().rollback)
CASES = {
    "own setting that never worked": ([deployed(web(BUG), THEME)], ["rollback web"]),
    "own setting that only precedes the error": ([deployed(web(BUG), THEME, ago_s=120)], ["rollback web?"]),
    "own image that never started": (
        [rolling_out(deployed(web("PermissionError: Permission denied", rule=LOOP), IMAGE))],
        ["rollback web?"],
    ),
    "own image behind a full queue": ([deployed(web(BUG, rule=AlertRule.QUEUE_FULL), IMAGE)], ["rollback web?"]),
    "own replica count that the error names": (
        [deployed(web("ERROR too many connections for replicas 4000"), ("replicas", 2, 4000))],
        ["rollback web"],
    ),
    "backend": ([front(BIG_HEADER), deployed(BACK, THEME)], ["rollback back"]),
    "impatient client": ([deployed(front(TIMED_OUT), THEME), BACK], ["restart back?", "rollback front?"]),
    "neighbour": ([web(WRONG_TYPE), REDIS, IMPORTER], ["rollback importer?"]),
    "one-shot job": ([web(WRONG_TYPE), REDIS, with_view(IMPORTER, is_job=True)], ["rollback importer?"]),
    "scheduled job": (
        [web(WRONG_TYPE), REDIS, with_view(IMPORTER, schedule=ScheduleSpec(cron="* * * * *"))],
        ["rollback importer?"],
    ),
    "deploy job": ([deployed(MIGRATION, IMAGE), deployed(web(rule=None), IMAGE)], ["rollback web"]),
    "dead thread": ([web(BUG, rule=STALLED)], ["restart web"]),
    "dead thread after a lock": ([web("OperationalError: database is locked", rule=STALLED)], ["restart web"]),
    "dead thread of a new image": ([deployed(web(BUG, rule=STALLED), IMAGE)], ["rollback web"]),
    "dead thread after a neighbour's image": (
        [web(WRONG_TYPE, rule=STALLED), REDIS, IMPORTER],
        ["rollback importer?", "restart web"],
    ),
    "dead thread after a neighbour's setting": (
        [web(BUG, rule=STALLED), REDIS, deployed(client("importer"), THEME)],
        ["rollback importer?", "restart web"],
    ),
    "dead thread that fails the health check": (
        [service("web", 80, BUG, rule=AlertRule.UNHEALTHY, failure="HTTP 503")],
        ["restart web?"],
    ),
    "open files, by a log line": ([web("OSError: Too many open files")], ["restart web?"]),
    "hung server": ([web(rule=AlertRule.SLOW_ANSWERS)], ["restart web?"]),
    "hung backend": ([front(TIMED_OUT), BACK], ["restart back?"]),
    "server that was shut down after a deploy": (
        [deployed(web(rule=AlertRule.SERVER_EXITED), THEME)],
        ["rollback web"],
    ),
}


@pytest.mark.parametrize(("services", "expected"), CASES.values(), ids=CASES)
def test_fix_is_offered_to_an_operator_and_never_taken_automatically(services, expected):
    assert offers(*services) == expected
    assert allowed(with_remedies(*services)[1], EVERYTHING) is None


@pytest.mark.parametrize(
    ("seen", "action"),
    [
        (deployed(web("KeyError: 'dark'"), THEME), RemedyAction.ROLLBACK),
        (UNHEALTHY, RemedyAction.RESTART),
        (deployed(UNHEALTHY, THEME, ago_s=900), RemedyAction.RESTART),
    ],
)
def test_certain_fix_is_taken_automatically(seen, action):
    assert allowed(with_remedies(seen)[1], EVERYTHING).action is action


@pytest.mark.parametrize(
    "backend",
    [
        pytest.param(replace(deployed(BACK, THEME), rollback=None), id="would lose data"),
        pytest.param(with_view(deployed(BACK, THEME), restore="running"), id="is being restored"),
        pytest.param(
            replace(deployed(BACK, THEME), secrets=(SecretChange(name="key", at_ms=SINCE_MS - 9000, actor="ann"),)),
            id="would keep its new secret",
        ),
    ],
)
def test_blamed_backend_is_not_rolled_back_if_it(backend):
    view, remedies = with_remedies(front(BIG_HEADER), backend)
    assert "revision 2 of back" in view.headline
    assert remedies == []


def test_project_that_must_go_back_as_a_whole_gets_its_command():
    backend = replace(BACK, rollback=replace(BACK.rollback, is_of_project=True))
    view, remedies = with_remedies(front(BIG_HEADER), deployed(backend, THEME))
    assert remedies == []
    assert "`orca rollback default/`" in why_no_remedy(view)


def test_rollback_does_not_start_a_neighbour_that_was_stopped():
    assert offers(web(WRONG_TYPE), REDIS, stopped(IMPORTER)) == []


def test_server_with_data_is_not_restarted_for_a_timeout():
    store = service("back", 8000, mounts=(MountSpec(source="data", target="/data"),))
    assert offers(front(TIMED_OUT), store) == []
    assert offers(web("redis.exceptions.TimeoutError: Timeout reading from redis:6379"), REDIS) == []


CLOSED = "InterfaceError: connection already closed"
DATA = (MountSpec(source="data", target="/data"),)


@pytest.mark.parametrize(
    ("services", "expected"),
    [
        ([web(CLOSED), REDIS], ["restart web?"]),
        ([web(BUG)], ["restart web?"]),
        ([deployed(web(BUG), IMAGE)], ["rollback web"]),
        ([web(CLOSED), stopped(REDIS)], ["start redis"]),
        ([web("FATAL: password authentication failed")], []),
        ([service("web", 80, BUG, rule=SURGE, mounts=DATA)], []),
    ],
)
def test_restart_is_something_to_try_if_nothing_else_is_suspect(services, expected):
    assert offers(*services) == expected
    assert allowed(with_remedies(*services)[1], EVERYTHING) is None


@pytest.mark.parametrize("error", ["(13: Permission denied)", "(2: No such file or directory)"])
def test_new_image_of_a_service_that_writes_the_files_is_worth_a_try_if_they_cannot_be_read(error):
    site = service("site", 80, f'[error] open() "/data/index.html" failed {error}', rule=SURGE, mounts=DATA)
    assert offers(site, deployed(service("publisher", 80, mounts=DATA), IMAGE)) == ["rollback publisher?"]
    assert offers(site, deployed(service("publisher", 80), IMAGE)) == []
