"""Parsing and validation of the `scale` key."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.spec.scaling import ScaleSpec
from tests.unit.orca.specs.test_placement import HEAD, load_one

SCALE = 'scale = { min = 2, max = 5, cpu = "70%" }\n'


def test_autoscaled_service_starts_at_its_minimum() -> None:
    spec = load_one(HEAD + SCALE)
    assert spec.scale == ScaleSpec(copies_min=2, copies_max=5, cpu_percent=70)
    assert spec.replicas == 2
    assert load_one(HEAD + SCALE + "replicas = 4").replicas == 4


def test_scale_to_zero_service_starts_awake() -> None:
    spec = load_one(HEAD + 'port = 80\ndomain = "a.example"\nscale = { min = 0, max = 1, idle = "10m" }')
    assert spec.scale == ScaleSpec(copies_min=0, copies_max=1, idle_s=600)
    assert spec.replicas == 1


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("scale = { min = 2, requests = 5 }", "maximum number of replicas"),
        ("scale = { max = 5 }", "target is missing"),
        ('scale = { min = 6, max = 5, cpu = "70%" }', "invalid range of 6 to 5"),
        ("scale = { min = 0, max = 1 }", "requires a route"),
        ('port = 80\ndomain = "a.example"\nscale = { min = 0, max = 1, idle = "5s" }', "idle time of 5 s"),
        ('scale = { max = 5, requests = 9, idle = "5m" }', "can scale to zero"),
        ('scale = { max = 5, cpu = "0.7" }', "invalid CPU percentage"),
        ('scale = { max = 5, cpu = "170%" }', "170 % is out of range"),
        ("scale = { max = 5, requests = 0 }", "0 requests per second"),
        (SCALE + "replicas = 9", "9 is outside the range of 2 to 5"),
        (SCALE + 'mode = "global"', "global service"),
        ("scale = { max = 1, requests = 5 }\nsingleton = true", "a singleton"),
        ('scale = { max = 2, requests = 5 }\nrestart = "never"', "a job"),
    ],
)
def test_invalid_scale_setting_is_rejected_with_an_alternative(line: str, said: str) -> None:
    with pytest.raises(InvalidSpecError) as caught:
        load_one(HEAD + line)
    assert any(said in one.message for one in caught.value.problems), caught.value.problems
