"""Services that the files no longer have: warnings without `prune`, and validation with it."""

import pytest

from node.services.deploy_warnings import leftover_warnings
from node.services.request_to_command import check_specs
from orca.errors import InvalidSpecError
from orca.model.deploys.requests import DeployRequest
from orca.model.spec.rollout import JobSpec, UpdateOrder
from orca.model.spec.service import DependencySpec, PortSpec, RouteSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.node.latest_schema import Upgraded

STOP_FIRST = {"order": UpdateOrder.STOP_FIRST, "max_surge": 0, "max_unavailable": 1}


@pytest.mark.parametrize(
    "fields",
    [
        {"ports": (PortSpec(port=80),), "routes": (RouteSpec(domain="a.test"),)},
        {"ports": (PortSpec(port=80, host_port=8000),), "deploy": STOP_FIRST},
    ],
)
def test_new_service_takes_over_from_a_pruned_one(fields):
    state, specs = Upgraded.running(make_spec("old", **fields)).state, (make_spec("new", **fields),)
    check_specs(state, specs, bool, prune=True)
    with pytest.raises(InvalidSpecError):
        check_specs(state, specs, bool)


@pytest.mark.parametrize(
    "fields", [{"depends_on": (DependencySpec(service="old"),)}, {"deploy": {"before": JobSpec(service="old")}}]
)
def test_nothing_may_depend_on_a_pruned_service(fields):
    state, specs = Upgraded.running(make_spec("old")).state, (make_spec("new", **fields),)
    check_specs(state, specs, bool)
    with pytest.raises(InvalidSpecError):
        check_specs(state, specs, bool, prune=True)


def test_default_project_warns_only_of_services_that_were_deployed_together():
    cluster = Upgraded.running(make_spec("app"))
    for names in (("app", "mailer"), ("unrelated",)):
        cluster.at_ms += 1
        cluster.deploy(*map(make_spec, names))
    (warning,) = leftover_warnings(cluster.state, DeployRequest(specs=(make_spec("app"),)))
    assert ": mailer;" in warning
    assert not list(leftover_warnings(cluster.state, DeployRequest(specs=(make_spec("app"),), prune=True)))
