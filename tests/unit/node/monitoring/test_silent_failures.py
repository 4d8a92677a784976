"""From a proxy's counters and a replica's log to the failures that cause no 5xx response."""

from itertools import product
from string import ascii_lowercase

import pytest
from msgspec.structs import replace

from node.monitoring.silent_failures.rejected_paths import RejectedPaths
from node.monitoring.silent_failures.stalled_work import MESSAGES_MAX, WorkLog
from node.proxy.request_metrics import ACCEPTED_PATHS_MAX, NO_TRAFFIC, RequestMetrics
from tests.unit.node.alerts.diagnosis.impact.test_assessment import GOOD, WEB, assessed, served

HOME = (b"GET", "/", 200)
FORM = (b"GET", "/upload", 200)
SAVED = (b"POST", "/upload?name=a", 201)
TOO_LARGE = (b"POST", "/upload?name=b", 413)
LOGIN = (b"POST", "/login", 302)
WRONG_PASSWORD = (b"POST", "/login", 401)
WORDS = ["".join(letters) for letters in product(ascii_lowercase, repeat=2)]


def rejections(before, after, *, is_deployed=True):
    """Return the findings after each step of five seconds. Each of a step's requests is sent three times."""
    counters = RequestMetrics()
    paths = RejectedPaths(lambda: [len(before) * 5000] if is_deployed else [])
    found = []
    for number, requests in enumerate([*before, *after]):
        for method, target, status in requests * 3:
            counters.add(WEB, "route", status, 0.01)
            counters.add_path(WEB, method, target, status)
        traffic = NO_TRAFFIC.plus(counters.all()[WEB])
        assert len(traffic.rejected_paths) <= len(traffic.accepted_paths) <= ACCEPTED_PATHS_MAX
        paths.step(traffic, number * 5000)
        found.append(tuple(paths.found))
    return found


def test_uploads_that_a_deploy_breaks_are_reported_until_one_succeeds():
    *_, broken, fixed = rejections([[FORM, SAVED]] * 3, [[FORM, TOO_LARGE]] * 6 + [[SAVED]])
    report = replace(served([[GOOD] * 6] * 6), rejections=broken)
    assert assessed(report).impact.text == "About 50% of requests fail with status 413, only on /upload."
    assert not fixed


def test_rejection_says_how_long_ago_it_last_happened():
    (rejection,) = rejections([[SAVED]] * 3, [[TOO_LARGE]] * 6 + [[]] * 4)[-1]
    assert rejection.at_s == -20


def test_scanner_of_an_app_that_accepts_any_path_hides_nothing():
    scan = [(b"GET", f"/{word}", 200) for word in WORDS]
    assert rejections([[SAVED]] * 9, [[TOO_LARGE, *scan]] * 6)[-1]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param([[HOME]] * 9, [[(b"GET", "/.env", 404), (b"PUT", "/", 405)]] * 30, id="scanner"),
        pytest.param([[LOGIN]] * 9, [[LOGIN, *[WRONG_PASSWORD] * 20]] * 30, id="guesses-among-logins"),
        pytest.param([[LOGIN], *[[]] * 9] * 5, [[WRONG_PASSWORD]] * 25, id="guesses-between-rare-logins"),
        pytest.param([[LOGIN]] * 9 + [[]] * 20, [[WRONG_PASSWORD]] * 30, id="logins-ended-earlier"),
        pytest.param([[LOGIN, WRONG_PASSWORD]] * 9, [[WRONG_PASSWORD]] * 30, id="guesses-as-usual"),
        pytest.param([[LOGIN]] * 9, [[WRONG_PASSWORD]] * 3 + [[]] * 30, id="user-gives-up"),
    ],
)
def test_harmless_deploy_raises_nothing(before, after):
    assert not any(rejections(before, after))


def test_client_cannot_stage_the_failure_without_a_deploy():
    assert not any(rejections([[SAVED]] * 9, [[TOO_LARGE]] * 30, is_deployed=False))


START_MS = 1_000_000
WORK = ["12:00:{n} INFO sent mail {n} to user{n}@example.com"]
BEAT = ["heartbeat {n}"]
ACCESS = ['10.0.0.1 "GET /items HTTP/1.1" 200']
HANDLED = ["Traceback (most recent call last):", '  File "/app/mail.py", line 9, in send', "KeyError: 'to'"]
DEATH = ["Exception in thread Thread-1 (send):", *HANDLED]
JVM_DEATH = ['Exception in thread "sender" java.lang.IllegalStateException', "\tat shop.Mail.run(Mail.java:31)"]
REJECTION = ["TypeError: job.to is undefined", "    at send (/app/mail.js:9:3)"]


def is_stalled(steps, log=None, *, is_server=False):
    """Log each step's lines, two seconds apart."""
    log = log or WorkLog(START_MS)
    for number, lines in enumerate(steps):
        log.add([log.started_ms + number * 2000] * len(lines), [line.format(n=number) for line in lines])
        assert len(log.messages) <= MESSAGES_MAX
    return log.stalled_ms(log.started_ms + len(steps) * 2000, is_server=is_server) > 0


@pytest.mark.parametrize(
    "steps",
    [
        [WORK + BEAT] * 5 + [DEATH] + [BEAT] * 20,
        [WORK + BEAT] * 5 + [JVM_DEATH] + [BEAT] * 20 + [HANDLED],
        [WORK] * 12 + [REJECTION] + [[]] * 20,
        [DEATH] + [[]] * 20,
    ],
)
def test_work_that_stops_with_a_stack_trace_is_stalled(steps):
    assert is_stalled(steps)
    assert not is_stalled([*steps, WORK])


def test_thread_that_dies_at_once_is_compared_with_the_previous_replica():
    old = WorkLog(START_MS)
    assert not is_stalled([WORK + BEAT] * 5, old)
    assert is_stalled([DEATH] + [BEAT] * 20, WorkLog(START_MS + 12_000, old))


@pytest.mark.parametrize(
    "steps",
    [
        pytest.param([WORK] * 12 + [DEATH] + [WORK] * 20, id="unimportant-thread"),
        pytest.param([WORK + HANDLED] * 20 + [[]] * 30, id="noisy-then-idle"),
        pytest.param([WORK] * 20 + [[]] * 30, id="idle"),
        pytest.param([ACCESS] * 20 + [HANDLED] + [[]] * 30, id="last-request-failed"),
        pytest.param([["waiting for db"]] * 12 + [HANDLED] + [WORK] * 20, id="slow-start"),
        pytest.param([[word] for word in WORDS] + [HANDLED] + [[]] * 30, id="no-habit"),
    ],
)
def test_noisy_log_is_not_stalled(steps):
    assert not is_stalled(steps)


def test_client_cannot_stall_a_server_by_leaving_after_an_error():
    assert not is_stalled([WORK] * 20 + [HANDLED] + [[]] * 30, is_server=True)
