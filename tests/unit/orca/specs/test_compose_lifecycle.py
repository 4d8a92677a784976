"""Health checks, restart policies, modes and dependencies in Compose files."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.ids import ServiceName
from orca.model.spec.healthcheck import Healthcheck
from orca.model.spec.job_derivation import job_of
from orca.model.spec.service import RestartPolicy, RestartSpec, template_hash, without_lifecycle_options
from orca.specs.service_validation import find_limit_faults
from orca.specs.text_loader import load_text
from tests.support.service_files import with_defaults_of_service_files

ALWAYS, ON_FAILURE, NEVER = RestartPolicy.ALWAYS, RestartPolicy.ON_FAILURE, RestartPolicy.NEVER


def load(keys, more=""):
    return load_text(
        f"name: p\nservices: {{web: {{image: x, {keys}}}, {more}}}", filename="compose.yaml", read_file=None
    )


def web(keys="", more=""):
    return load(keys, more).specs[0]


@pytest.mark.parametrize(
    ("keys", "check"),
    [
        ("", Healthcheck()),
        ("healthcheck: {test: []}", Healthcheck()),
        ("healthcheck: {interval: 1m30s, retries: 9}", Healthcheck(interval_s=90, retries=9)),
        ("healthcheck: {test: a b}", Healthcheck(command=("/bin/sh", "-c", "a b"))),
        ("healthcheck: {test: [CMD-SHELL, a, b]}", Healthcheck(command=("/bin/sh", "-c", "a", "b"))),
        ("healthcheck: {test: [CMD, a], x-orca-restart: true}", Healthcheck(command=("a",), restarts=True)),
        ("healthcheck: {test: [NONE], interval: 1s}", None),
        ("healthcheck: {test: a, disable: true}", None),
        ("deploy: {mode: replicated-job}", None),
    ],
)
def test_healthcheck_keeps_what_the_file_sets_and_adds_no_probe(keys, check):
    spec = web(keys)
    assert (spec.healthcheck, spec.startup, spec.readiness, spec.liveness) == (check, None, None, None)


@pytest.mark.parametrize(
    "timings", ["interval: 1ms, timeout: 5h", "interval: 720h, retries: 999999", "start_period: 100h, interval: 1s"]
)
def test_extreme_timings_are_accepted_also_during_an_upgrade(timings):
    plain = without_lifecycle_options(web(f"healthcheck: {{test: a, {timings}}}"))
    assert list(find_limit_faults(plain)) == []


@pytest.mark.parametrize(
    "keys",
    [
        "healthcheck: {retries: -1}",
        "healthcheck: {interval: soon}",
        "healthcheck: {test: [CMD, '']}",
        "healthcheck: {x-orca-restart: maybe}",
        "restart: 'on-failure:x'",
        "deploy: {restart_policy: {condition: on-failure, max_attempts: -1}}",
        "deploy: {mode: job}",
    ],
)
def test_bad_values_are_rejected_with_their_line(keys):
    with pytest.raises(InvalidSpecError) as caught:
        load(keys)
    assert [problem.line for problem in caught.value.problems] == [2]


@pytest.mark.parametrize(
    ("keys", "restart", "is_job"),
    [
        ("", RestartSpec(may_finish=True), False),
        ("restart: ''", RestartSpec(may_finish=True), False),
        ("expose: [80], labels: {orca.domain: a.example}", RestartSpec(), False),
        ("restart: unless-stopped", RestartSpec(), False),
        ("restart: no", RestartSpec(policy=NEVER, may_finish=True), False),
        ("restart: 'on-failure:0'", RestartSpec(policy=ON_FAILURE, may_finish=True), False),
        ("restart: 'on-failure:5'", RestartSpec(policy=ON_FAILURE, attempts_max=5, may_finish=True), False),
        (
            "restart: always, deploy: {restart_policy: {condition: none}}",
            RestartSpec(policy=NEVER, may_finish=True),
            False,
        ),
        ("deploy: {mode: replicated-job}", RestartSpec(policy=NEVER), True),
        ("deploy: {mode: global-job, restart_policy: {condition: any}}", RestartSpec(policy=ON_FAILURE), True),
    ],
)
def test_restart_policies_and_modes(keys, restart, is_job):
    spec = web(keys)
    assert (spec.restart, spec.is_job, spec.is_global) == (restart, is_job, "global" in keys)
    assert job_of(spec, ServiceName("run"), {}).is_job


def test_update_settings_without_effect_warn():
    loaded = load("deploy: {update_config: {failure_action: continue, monitor: 5s}, rollback_config: {delay: 1s}}")
    assert sorted(one.key.rpartition(".")[2] for one in loaded.ignored) == [
        "failure_action",
        "monitor",
        "rollback_config",
    ]


def test_dependencies_keep_required_and_restart():
    loaded = load("restart: always, depends_on: {db: {required: false, restart: true}}", "db: {image: x}")
    (dependency,) = loaded.specs[0].depends_on
    assert (dependency.is_required, dependency.restarts, loaded.ignored) == (False, True, ())


@pytest.mark.parametrize(
    ("keys", "released"),
    [
        ("", "7fa2eed4ee472882"),
        ("restart: no", "7fa2eed4ee472882"),
        ("healthcheck: {disable: true}", "7fa2eed4ee472882"),
        ("healthcheck: {test: pg_isready}", "d5bef5685366462f"),
        (
            "healthcheck: {test: [CMD, a], interval: 2s, timeout: 5s, retries: 120, start_period: 61s}",
            "698603586d13e8a2",
        ),
        ("healthcheck: {test: a, start_period: 1m, start_interval: 40s}", "e9fe9088f712176a"),
        ("healthcheck: {test: a, start_period: 1m}, expose: [80], labels: {orca.health: /}", "dcc6f5759de597f2"),
    ],
)
def test_file_has_the_template_that_it_had_in_the_first_release(keys, released):
    """Otherwise a stored spec would no longer match its containers. Releases before 0.8.0 gave it these defaults."""
    assert template_hash(with_defaults_of_service_files(web(keys))) == released
