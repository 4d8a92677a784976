"""Translation of requests into commands: validation, plans and rollback targets."""

import pytest

from consensus.state.cluster import Outcome
from node.core.services.lookup import require_service
from node.core.state.proposer import raise_if_rejected
from node.services import request_to_command
from orca.errors import ConflictError, InvalidRequestError, InvalidSpecError, NotFoundError, OrcaError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ChangeAction, DeployRequest, RollbackRequest
from orca.model.ids import BlobDigest, ProjectName, RequestId, ServiceId, SpecRevision, StateRevision
from orca.model.services.views import RolloutState
from orca.model.spec.service import FileSpec, RouteSpec, ServiceSpec, WasmModule, blobs_of
from orca.model.units import WallMs
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node

NOW = WallMs(5)


def put(cluster: Cluster, *specs: ServiceSpec, prune: bool = False) -> Outcome:
    request = DeployRequest(specs=specs, prune=prune)
    return cluster.apply(
        request_to_command.put_command(request, RequestId(f"r{cluster.index}"), Author(actor="ann"), NOW)
    )


def plan(cluster: Cluster, *specs: ServiceSpec, prune: bool = False) -> list[tuple[str, ChangeAction, bool]]:
    found = request_to_command.plan_services(cluster.state, DeployRequest(specs=specs, prune=prune))
    return [(str(one.service), one.action, one.replaces_copies) for one in found]


def test_deploy_without_services_and_one_with_far_too_many_are_rejected() -> None:
    state = Cluster().state
    with pytest.raises(InvalidRequestError, match="at least one"):
        request_to_command.check_specs(state, (), lambda _: True)
    many = tuple(make_spec(f"s{number}") for number in range(request_to_command.SERVICES_MAX + 1))
    with pytest.raises(InvalidRequestError, match="1001"):
        request_to_command.check_specs(state, many, lambda _: True)


def test_missing_blobs_are_all_reported_at_once() -> None:
    module, file = BlobDigest("sha256:" + "a" * 64), BlobDigest("sha256:" + "b" * 64)
    wasm = ServiceSpec(name=make_spec("calc").name, source=WasmModule(module=module))
    web = make_spec(files=(FileSpec(target="/f", content=file),))
    assert blobs_of(wasm) == (module,)
    with pytest.raises(InvalidRequestError) as caught:
        request_to_command.check_specs(Cluster().state, (wasm, web), lambda _: False)
    assert module in caught.value.message
    assert file in caught.value.message


def test_spec_conflicting_with_a_running_service_is_rejected_unless_it_replaces_it() -> None:
    cluster = Cluster()
    route = RouteSpec(domain="a.example")
    put(cluster, make_spec("web", routes=(route,), ports=()))
    with pytest.raises(InvalidSpecError, match="nothing was changed"):
        request_to_command.check_specs(cluster.state, (make_spec("api", routes=(route,)),), lambda _: True)


def test_plan_matches_the_deploy() -> None:
    cluster = Cluster()
    put(cluster, make_spec("web"), make_spec("db"), make_spec("old"))
    asked = (make_spec("web", "web:2"), make_spec("db"), make_spec("new"))
    planned = plan(cluster, *asked, prune=True)
    assert planned == [
        ("default/web", ChangeAction.UPDATE, True),
        ("default/db", ChangeAction.NOTHING, False),
        ("default/new", ChangeAction.CREATE, False),
        ("default/old", ChangeAction.REMOVE, False),
    ]
    outcome = put(cluster, *asked, prune=True)
    assert [(str(one.service), one.action) for one in outcome.changes] == [one[:2] for one in planned]


def test_scaling_up_replaces_nothing() -> None:
    cluster = Cluster()
    put(cluster, make_spec())
    assert plan(cluster, make_spec(replicas=3)) == [("default/web", ChangeAction.UPDATE, False)]


def test_restarted_service_is_not_replaced_again_by_a_deploy_of_the_same() -> None:
    cluster = Cluster()
    put(cluster, make_spec())
    cluster.restart("default/web")
    assert plan(cluster, make_spec()) == [("default/web", ChangeAction.NOTHING, False)]


def test_plan_after_a_failure_reports_a_retry() -> None:
    world = World(nodes=(make_node("a"),))
    world.bad_images.add("web:1")
    put(world, make_spec())
    world.settle()
    assert world.record().rollout.state is RolloutState.FAILED
    assert plan(world, make_spec()) == [("default/web", ChangeAction.UPDATE, True)]


def test_prune_touches_only_the_projects_that_the_deploy_names() -> None:
    cluster = Cluster()
    put(cluster, make_spec("a", project=ProjectName("one")), make_spec("b", project=ProjectName("two")))
    put(cluster, make_spec("c", project=ProjectName("one")), prune=True)
    assert sorted(cluster.state.services) == ["one/c", "two/b"]


def rollback(cluster: Cluster, revision: int | None = None) -> int:
    request = RollbackRequest(revision=None if revision is None else SpecRevision(revision))
    return int(
        request_to_command.rollback_command(cluster.record(), request, RequestId("x"), Author(actor="ann"), NOW).to
    )


def test_rollback_targets_the_newest_revision_with_a_different_spec() -> None:
    cluster = Cluster()
    put(cluster, make_spec(image="web:1"))
    with pytest.raises(NotFoundError, match="no earlier revision"):
        rollback(cluster)
    put(cluster, make_spec(image="web:2"))
    cluster.restart("default/web")
    assert rollback(cluster) == 1
    assert rollback(cluster, 2) == 2


def test_unknown_service_error_lists_existing_services() -> None:
    cluster = Cluster()
    with pytest.raises(NotFoundError, match="available: none"):
        require_service(cluster.state, ServiceId("default/web"))
    put(cluster, make_spec("api"))
    with pytest.raises(NotFoundError, match="available: api"):
        require_service(cluster.state, ServiceId("default/web"))


def test_rejection_maps_to_its_error_type() -> None:
    raise_if_rejected(Outcome(revision=StateRevision(1)))
    with pytest.raises(ConflictError, match="taken"):
        raise_if_rejected(Outcome(revision=StateRevision(1), error="conflict", message="taken"))
    with pytest.raises(OrcaError):
        raise_if_rejected(Outcome(revision=StateRevision(1), error="of the future", message="x"))
