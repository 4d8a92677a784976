"""Quota operations."""

import pytest

from node.services.deploys.review import review_data
from node.services.request_to_command import quota_refused
from orca.errors import NotFoundError, QuotaExceededError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ProjectName
from orca.model.projects.quotas import QuotaRequest
from tests.support.consensus.desired_state import make_spec
from tests.support.node.scheduling import Admitted

ANN = Author(actor="ann", origin="local")
DEFAULT = ProjectName("default")


async def test_quota_is_listed_with_its_usage() -> None:
    world = Admitted()
    world.put(make_spec(replicas=2))
    (quota,) = (await world.quotas.set(DEFAULT, QuotaRequest(copies=3, cpu_milli=4000), by=ANN)).quotas
    assert world.quotas.list().quotas == (quota,)
    assert (quota.copies_taken, quota.copies, quota.cpu_milli, quota.unbound) == (2, 3, 4000, 2)
    assert (await world.quotas.remove(DEFAULT, None, by=ANN)).quotas == (quota,)
    assert world.quotas.list().quotas == ()
    with pytest.raises(NotFoundError):
        await world.quotas.remove(DEFAULT, None, by=ANN)


async def test_plan_reports_a_quota_violation_before_secrets_are_set() -> None:
    world = Admitted()
    await world.quotas.set(DEFAULT, QuotaRequest(copies=3), by=ANN)
    request = DeployRequest(specs=(make_spec(replicas=4),))
    assert "fits with 3 replicas" in quota_refused(world.state, request)
    refusal, _ = review_data(world.state, world.state, {}, request, ())
    assert isinstance(refusal, QuotaExceededError)
    fitting = DeployRequest(specs=(make_spec(replicas=3),))
    assert review_data(world.state, world.state, {}, fitting, ()) == (None, ())
