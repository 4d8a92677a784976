"""What a project would lose with one server, where it runs after a takeover, and which hostname it has there."""

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.switchover import fit_successors
from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.commands import ConfirmVolume, CordonNode
from consensus.state.commands.failover import SwitchProject
from consensus.state.queries.failover.kept_hostnames import kept_hostname
from consensus.verdict import driver as verdict_driver
from orca.cli.output.failover import summary_line
from orca.model.failover.reports import SnapshotId
from orca.model.nodes.ingress_facts import IngressFacts
from orca.model.spec.ingress import IngressSpec, RelayedPort
from orca.model.spec.network_options import NetworkOptions
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import (
    ContainerImage,
    DependencyCondition,
    DependencySpec,
    MountKind,
    MountSpec,
    PlacementSpec,
    PortSpec,
    Protocol,
    Resources,
    RouteSpec,
)
from orca.model.volumes.storage import local_volumes
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.consensus.scheduler.fake_world import make_node
from tests.unit.node.services.test_failover_predictions import plan

PUBLISHED = PortSpec(port=80, host_port=8080)
FORWARDED = RelayedPort(listen=81, port=80)
SOCKET = MountSpec(kind=MountKind.BIND, source="/var/run/docker.sock", target="/var/run/docker.sock")


def running(*specs, **options):
    return FailoverWorld.running(*specs, **options)


def verdict(world):
    protection = world.view().protection
    return protection.label, [gap.kind.value for gap in protection.gaps]


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"ports": (PUBLISHED,), "relayed_ports": (8080,)}, None),
        ({"ingress": IngressSpec(tcp=(FORWARDED,))}, None),
        ({"ports": (PUBLISHED,)}, None),
        ({"ports": (replace(PUBLISHED, host_ip="127.0.0.1"),)}, None),
        ({"ingress": IngressSpec(tcp=(FORWARDED,), unheld_ports=(81,))}, "port"),
        ({"ports": (replace(PUBLISHED, protocol=Protocol.UDP),)}, None),
        ({"ports": (PUBLISHED,), "ingress": IngressSpec(unheld_ports=(8080,))}, "port"),
        ({"routes": ()}, None),
        ({"network": NetworkOptions(mode="bridge"), "networks": ()}, "host-network"),
        ({"routes": (RouteSpec(rules=RouteRules(hold=("POST",))),)}, "route"),
        ({"network": NetworkOptions(mode="host"), "networks": ()}, "host-network"),
        ({"mounts": (*app().mounts, SOCKET)}, "docker-socket"),
        ({"source": ContainerImage(image="mongo:7")}, "memory"),
        ({"source": ContainerImage(image="redis:7")}, "memory"),
        ({"source": ContainerImage(image="registry.example/dragonflydb/dragonfly")}, "memory"),
        ({"source": ContainerImage(image="redis:7"), "has_append_only_file": True}, None),
    ],
)
def test_status_and_plan_name_each_exception_with_its_fix(fields, kind):
    spec = replace(app(), **fields)
    world = running(spec)
    view = world.view()

    assert verdict(world) == (("partly protected", [kind]) if kind else ("protected", []))
    assert f"failover {view.protection.label};" in summary_line(view, 0)
    assert view.notices == tuple(f"{gap.problem}; {gap.fix}" for gap in view.protection.gaps)
    assert plan(running(app(failover=None)), spec).protection == view.protection


def test_redis_whose_image_has_no_shell_is_an_exception():
    world = running(replace(app(), source=ContainerImage(image="redis:8"), has_append_only_file=True))
    for allocation, status in list(world.statuses.items()):
        world.report(allocation, status.phase, is_ready=True, lacks_shell=True)
    assert verdict(world) == ("partly protected", ["memory"])


def test_project_is_not_protected_without_a_quorum_to_spare():
    assert verdict(running(nodes="ab")) == ("not protected", ["quorum"])
    world = running()
    world.lose(world.view().standbys[0].node_name)
    world.run()
    assert verdict(world) == ("not protected", ["quorum"])


def test_domain_that_leads_to_one_node_is_an_exception_unless_that_is_a_shared_address():
    world = running(replace(app(), routes=(RouteSpec(domain="shop.example"),)))
    reporting = [replace(node, ingress=IngressFacts(sole_domains=("shop.example",))) for node in world.nodes]
    world.nodes = (reporting[0], *world.nodes[1:])
    assert verdict(world) == ("partly protected", ["dns"])
    world.nodes = tuple(reporting)
    assert verdict(world) == ("protected", [])


def world_with_full_standbys(count):
    large = Resources(memory_bytes=running().nodes[0].memory_bytes * 6 // 10)
    world = running(replace(app(), resources=large))
    for name in [standby.node_name for standby in world.view().standbys[:count]]:
        other = app(f"on-{name}", volume="", failover=None)
        world.put(replace(other, project="other", resources=large, placement=PlacementSpec(node=name)))
    world.run()
    return world


@pytest.mark.parametrize("has_newer_data", [False, True])
def test_project_ends_on_the_standby_with_room_and_with_the_newest_data(has_newer_data):
    world = world_with_full_standbys(1)
    full, free = world.view().standbys
    assert verdict(world) == ("protected", [])
    newest = SnapshotId(world.group.epoch, 8 if has_newer_data else 7)
    world.faults[full.node_name] = {"final": newest}

    world.lose(world.view().owner_name)
    world.run(20)

    assert [allocation.node for allocation in world.state.allocations_of("shop/web")] == [free.node]
    assert newest in world.group.ancestors
    assert world.group.takeover.is_planned == has_newer_data


def test_project_is_not_protected_if_no_standby_has_room():
    assert verdict(world_with_full_standbys(2)) == ("not protected", ["placement"])


@pytest.mark.parametrize(
    ("project", "workers", "expected"),
    [
        ("shop", 5, "protected"),
        ("other", 5, "protected"),
        ("shop", 6, "partly protected"),  # a takeover restarts the project's own workers, and one then lacks room
        ("other", 6, "not protected"),
    ],
)
def test_replicas_without_volumes_need_room_after_a_loss_too(project, workers, expected):
    third = Resources(memory_bytes=running().nodes[0].memory_bytes * 3 // 10)
    world = running(replace(app(), resources=third))
    world.put(replace(app("worker", volume="", failover=None, replicas=workers), project=project, resources=third))
    world.run()
    assert world.view().protection.label == expected

    world.lose(world.view().owner_name)
    world.run(20)
    assert bool(world.state.allocations_of("shop/web")) == (expected != "not protected")


def test_running_container_passes_its_hostname_on_also_without_failover_and_after_a_removal():
    world = running(app(failover=None))
    assert kept_hostname(world.state, app(), 0) is None
    (allocation,) = world.state.allocations
    world.statuses[allocation] = replace(world.statuses[allocation], container="0123456789ab")

    for spec in (app(image="web:2"), app(failover=None)):
        world.put(spec)
        world.run()
        assert kept_hostname(world.state, spec, 0) == "0123456789ab"

    world.remove("shop/web")
    world.run()
    world.put(app())
    world.run()
    assert kept_hostname(world.state, app(), 0) == "0123456789ab"


def test_new_replicas_have_distinct_hostnames_that_are_the_same_in_every_cluster():
    spec = app(replicas=2)
    first, second = (running(spec, nodes=nodes).state for nodes in ("abc", "xyz"))
    assert len({kept_hostname(state, spec, slot) for state in (first, second) for slot in (0, 1)} - {None}) == 2
    assert kept_hostname(first, replace(spec, source=replace(spec.source, hostname="own")), 0) is None


def test_reader_of_a_file_in_a_pooled_bind_follows_it_to_the_new_owner():
    checkout = MountSpec(kind=MountKind.BIND, source="/srv/shop", target="/app")
    settings = replace(checkout, source="/srv/shop/nginx.conf", read_only=True, is_data=True)
    world = running(app(mounts=(checkout,)), app("proxy", mounts=(settings,)))
    assert (len(world.group.volumes), verdict(world)) == (2, ("protected", []))

    world.lose(world.view().owner_name)
    world.run(20)
    assert [allocation.node for allocation in world.state.allocations_of("shop/proxy")] == [world.group.owner]
    assert world.group.owner not in world.departed


def test_reader_of_files_outside_the_pool_is_an_exception():
    media = MountSpec(kind=MountKind.BIND, source="/srv/films", target="/media", read_only=True, is_data=True)
    player = app("player", mounts=(media,))
    world = running(app(), player)
    (volume,) = local_volumes(player)
    (replica,) = world.state.allocations_of(player.id)
    world.apply(
        ConfirmVolume(at_ms=world.at_ms, volume=volume.id, node=replica.node, fingerprint="1", path=volume.path)
    )
    assert verdict(world) == ("partly protected", ["host-tie"])


def deployed(world, *specs):
    assert not world.put(*specs).error
    world.run()
    return world


def test_service_whose_only_other_node_is_full_is_an_exception():
    large = Resources(memory_bytes=5 * 2**30)
    filler = app("filler", volume="", failover=None, placement=PlacementSpec(node="b"))
    worker = app("worker", volume="", placement=PlacementSpec(constraints=("name in (a, b)",)))
    world = deployed(running(), replace(filler, project="other", resources=large))

    (gap,) = deployed(world, replace(worker, resources=large)).view().protection.gaps
    assert gap.problem.startswith("worker would stay down without a (no eligible node: b has 3")


def test_service_with_a_replica_on_every_node_can_do_without_one():
    front = app("front", volume="", replicas=3, placement=PlacementSpec(copies_per_node_max=1))
    assert verdict(running(app(), front)) == ("protected", [])


@pytest.mark.parametrize("refusing", ["b", "c"])
def test_each_standby_that_could_win_the_election_must_work(refusing):
    world = running()
    world.nodes = tuple(replace(node, accepts_work=node.name != refusing) for node in world.nodes)
    assert verdict(world) == ("not protected", ["placement"])


def test_cordoned_node_is_no_spare():
    world = FailoverWorld.empty(map(make_node, "abc"))
    world.order(CordonNode, node="n-c")
    (gap,) = deployed(world, app()).view().protection.gaps
    assert "no writes while one is down (c: is cordoned)" in gap.problem


def test_undialable_node_is_no_voter():
    third = make_node("c", accepts_work=False, dial_problem="peers cannot connect")
    world = deployed(FailoverWorld.empty([make_node("a"), make_node("b"), third]), app())
    assert [gap.fix for gap in world.view().protection.gaps] == ["repair or replace c"]


def test_dead_voter_counts_until_the_leader_has_replaced_it():
    world = running(nodes="abcd")
    world.lose("d")
    for third, expected in (("n-d", ["quorum"]), ("n-c", [])):
        world.nodes = (replace(world.nodes[0], voters=("n-a", "n-b", third)), *world.nodes[1:])
        assert verdict(world)[1] == expected


def test_standby_that_reports_a_lack_is_an_exception():
    world = running()
    world.nodes = (*world.nodes[:2], replace(world.nodes[2], unready={"shop": "web: no such image"}))
    assert verdict(world) == ("partly protected", ["unready"])


def test_healthy_project_shows_no_passing_gap_during_its_deploy_and_an_update():
    world = FailoverWorld.empty(map(make_node, "abc"))
    needs = (DependencySpec(service="db", condition=DependencyCondition.HEALTHY),)
    for image in ("web:1", "web:2"):
        clients = (app(image=image), app("front", volume="", image=image))
        world.put(app("db", volume="db", image=image), *(replace(spec, depends_on=needs) for spec in clients))
        for _ in range(30):
            world.report_pools()
            if not world.think() and not world.obey() and not world.wait():
                break
            if world.view().state.value == "protected":
                assert verdict(world) == ("protected", [])
        assert world.serving("shop/front")


@pytest.mark.parametrize("has_newer_data", [False, True])
@pytest.mark.parametrize(
    ("unlike", "knows_owner"),
    [
        ({"architecture": "aarch64", "memory_bytes": 2**29}, True),
        ({"architecture": "aarch64", "memory_bytes": 2**29}, False),
        ({"architecture": "aarch64", "memory_bytes": 2**35}, True),
        ({"cpu_milli": 1000}, True),
    ],
)
def test_takeover_ends_on_a_node_like_the_former_owner(unlike, knows_owner, has_newer_data):
    world = deployed(FailoverWorld.empty([make_node("a"), replace(make_node("b"), **unlike), make_node("c")]), app())
    newest = SnapshotId(world.group.epoch, 8 if has_newer_data else 7)
    world.faults["b"] = {"final": newest}

    world.lose("a")
    if not knows_owner:
        world.last_facts.clear()
    world.run(20)
    assert (world.group.owner, world.group.takeover.is_planned) == ("n-c", has_newer_data)
    assert newest in world.group.ancestors


def test_project_stays_on_an_unlike_node_that_a_user_chose():
    world = running(arm="b")
    assert fit_successors(world.situation(), failover_projects(world.state)["shop"], world.view()) == ["n-c", "n-b"]
    world.order(SwitchProject, project="shop", node="n-b")
    world.run(20)
    assert world.group.owner == "n-b"


def test_postgres_gets_standbys_of_its_architecture_or_an_exception():
    database = app("db", image="postgres:17")
    assert verdict(running(database, nodes="abcd", arm="b")) == ("protected", [])
    assert verdict(running(database, arm="b")) == ("partly protected", ["architecture"])


async def test_forecasts_are_repeated_only_after_a_change_that_matters(monkeypatch):
    world, runs, forecast = running(), [], verdict_driver.loss_gaps
    monkeypatch.setattr(verdict_driver, "loss_gaps", lambda *inputs: runs.append(inputs) or forecast(*inputs))

    for changes, expected in (({}, 1), ({"memory_used_percent": 50}, 1), ({"accepts_work": False}, 2)):
        world.nodes = tuple(replace(node, **changes) for node in world.nodes)
        assert await world.verdicts.views() == (world.view(),)
        assert len(runs) == expected


async def test_verdict_follows_a_rival_that_takes_the_room():
    large = Resources(memory_bytes=5 * 2**30)
    world = running(replace(app(), resources=large))
    for replicas, expected in ((0, "protected"), (2, "not protected"), (1, "protected")):
        deployed(world, replace(app(volume="", failover=None, replicas=replicas), project="other", resources=large))
        (view,) = await world.verdicts.views()
        assert view.protection.label == expected


def test_project_is_not_protected_while_an_older_state_waits_for_its_upgrade():
    world = running()
    assert verdict(world) == ("protected", [])
    world.state.schema = 6
    assert verdict(world) == ("not protected", ["upgrade"])
