"""What a deploy needs consent for, and what it does not."""

import pytest
from msgspec.structs import replace

from node.services.deploys.harms import abandoned_history, find_harms
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.spec.service import MountSpec, PlacementSpec, RouteSpec
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

UNMOUNTED = "unmounts volume shop/data, which has the data of shop/web at /data"
NO_ROUTE = "stops serving web.test"


def at(*domains, path="/"):
    return tuple(RouteSpec(domain=domain, path=path, port=80) for domain in domains)


def harms(world, *specs, pruned=()):
    return [harm.text for harm in find_harms(world.state, specs, pruned)]


@pytest.mark.parametrize(
    ("after", "expected"),
    [
        (app(image="web:2"), []),
        (app(failover=None), ["ends the failover of shop/web", "ends the history of shop/web"]),
        (app(failover=FailoverSpec(standbys=0)), ["ends the failover of shop/web"]),
        (app(failover=FailoverSpec(history=HistorySpec(keep_s=0))), ["ends the history of shop/web"]),
        (app(failover=FailoverSpec(history=HistorySpec(keep_s=60))), ["shortens the history of shop from 1d to 1m"]),
        (app(failover=FailoverSpec(standbys=1, history=HistorySpec(keep_s=1e6))), []),
        (app(routes=()), [NO_ROUTE]),
        (app(routes=at("new.test")), [NO_ROUTE]),
        (app(routes=at("WEB.test.", "new.test")), []),
        (app(routes=at("*.test")), []),
        (app(routes=at(None)), []),
        (app(mounts=(), routes=at("web.test")), [UNMOUNTED]),
        (app(volume="other"), [UNMOUNTED]),
        (app(mounts=(MountSpec(target="/data", source="data", read_only=True),)), []),
    ],
)
def test_harm_is_what_a_service_had_and_no_longer_has(after, expected):
    assert harms(FailoverWorld.running(), after) == expected


def test_new_project_and_services_that_the_deploy_leaves_out_lose_nothing():
    world = FailoverWorld.running()
    assert harms(world, replace(app(failover=None, routes=()), project="blog")) == []
    assert harms(world, app("worker", volume="")) == []


def test_pruned_service_loses_only_what_no_other_takes_over():
    world = FailoverWorld.running()
    assert harms(world, app("other", volume=""), pruned=["shop/web"]) == [NO_ROUTE, UNMOUNTED]
    assert harms(world, app("renamed", routes=at("web.test")), pruned=["shop/web"]) == []


def test_volume_that_only_a_sidecar_keeps_is_lost_to_its_service():
    sidecar = app("copy", mounts=(MountSpec(target="/data", source="data", read_only=True),), routes=())
    world = FailoverWorld.running(app(), sidecar)
    assert harms(world, app(mounts=(), routes=at("web.test")), sidecar) == [UNMOUNTED]
    assert harms(world, app(), pruned=["shop/copy"]) == []


def test_volume_that_no_replica_has_written_to_is_not_missed():
    world = FailoverWorld.running(app("other", volume=""))
    world.put(app(replicas=0))
    assert harms(world, app(mounts=(), routes=at("web.test"))) == []


def test_after_a_failed_move_only_the_domain_that_still_answers_counts():
    world = FailoverWorld.running()
    moved = app(image="web:2", routes=at("new.test"))
    world.put(moved)
    assert harms(world, moved) == [], "that had the user's consent"
    assert harms(world, app()) == []
    assert harms(world, app(routes=())) == [NO_ROUTE]


@pytest.mark.parametrize(("standbys", "is_harmed"), [(0, True), (2, False)])
def test_placement_that_excludes_the_only_node_with_the_history_is_a_harm(standbys, is_harmed):
    setting = FailoverSpec(standbys=standbys)
    world = FailoverWorld.running(app(failover=setting))
    owner, fleet = world.view().owner_name, lambda: world.situation().places.fleet
    staying, leaving = (app(failover=setting, placement=PlacementSpec(node=name)) for name in (owner, "elsewhere"))
    assert abandoned_history(world.state, fleet, [staying]) == []
    assert bool(abandoned_history(world.state, fleet, [leaving])) == is_harmed
