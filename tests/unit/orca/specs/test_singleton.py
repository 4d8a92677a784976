"""Parsing and validation of the `singleton` key."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import FileSpec, SingletonSpec
from tests.unit.orca.specs.test_placement import HEAD, load_one


def test_true_is_a_lease_of_fifteen_seconds_and_updates_stop_the_old_replica_first() -> None:
    spec = load_one(HEAD + "singleton = true")
    assert spec.singleton == SingletonSpec(lease_s=15.0)
    assert spec.deploy.order is UpdateOrder.STOP_FIRST
    assert load_one(HEAD + 'singleton = { lease = "1m" }').singleton == SingletonSpec(lease_s=60.0)


def test_singleton_false_equals_omitting_it() -> None:
    assert load_one(HEAD + "singleton = false") == load_one(HEAD)


def test_fencing_token_is_available_as_a_file() -> None:
    spec = load_one(HEAD + 'singleton = true\nfiles = { "/run/fence" = { fence = true } }')
    assert spec.files == (FileSpec(target="/run/fence", is_fence=True),)


@pytest.mark.parametrize(
    ("line", "key", "said"),
    [
        ("singleton = true\nreplicas = 3", "replicas", "at most one replica, not 3: 0 or 1"),
        ('singleton = true\nmode = "global"', "singleton", 'mode = "replicated"'),
        ('singleton = true\nrestart = "never"', "singleton", "a job cannot be a singleton"),
        ('singleton = { lease = "1s" }', "singleton", "5 to 3600 s"),
        ('singleton = true\ndeploy = { strategy = "canary" }', "deploy", "runs two replicas"),
        ('singleton = true\ndeploy = { order = "start-first" }', "deploy", "stop-first"),
        ("singleton = 3", "singleton", "true or false"),
        ('files = { "/run/fence" = { fence = true } }', "files", "fence requires a singleton: singleton = true"),
    ],
)
def test_setting_incompatible_with_singleton_is_rejected_with_an_alternative(line: str, key: str, said: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        load_one(HEAD + line)
    problem = caught.value.problems[0]
    assert problem.key.removeprefix("service[0].").startswith(key), problem
    assert said in f"{problem.message}: {problem.allowed}"
