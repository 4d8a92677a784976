"""Complete nodes that run services, under one kind of fault or load at a time."""

import pytest

from simulations.fault_selection import only_faults
from simulations.nodes.fault_settings import FAULTS
from simulations.scenarios import services
from simulations.scenarios.services import ServicesPlan


def test_no_request_fails_without_faults_whatever_is_deployed() -> None:
    mood = only_faults(FAULTS, deploy=1.0, staged=3.0, restart=6.0)
    report = services.run(1, None, ServicesPlan(nodes=4, services=6, chaos_s=30.0, mood=mood))
    assert report.violations == []
    assert report.done > 20
    assert report.figures["responses"] == report.figures["requests"] > 500


@pytest.mark.long
@pytest.mark.parametrize("knob", ["crash", "power", "away", "death", "engine"])
def test_single_fault_kind_leaves_nothing_behind(knob: str) -> None:
    mood = only_faults(FAULTS, deploy=3.0, scale=5.0, **{knob: 5.0})
    report = services.run(4, None, ServicesPlan(nodes=5, services=5, chaos_s=30.0, mood=mood))
    assert report.violations == []
    assert report.effects[knob] > 0


@pytest.mark.long
def test_autoscaled_service_follows_load_without_flapping() -> None:
    mood = only_faults(FAULTS, surge=250.0)
    report = services.run(2, None, ServicesPlan(nodes=3, services=1, chaos_s=900.0, requests_per_s=1.0, mood=mood))
    assert report.violations == []
    assert report.effects["surge"] > 5
