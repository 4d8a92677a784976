"""What a project would lose with one server, where it runs after a takeover, and which hostname it has there."""

import pytest
from msgspec.structs import replace

from consensus.state.commands import ConfirmVolume
from consensus.state.kept_hostnames import kept_hostname
from orca.cli.output.failover import summary_line
from orca.model.failover import SnapshotId
from orca.model.ingress import IngressSpec, RelayedPort
from orca.model.ingress_facts import IngressFacts
from orca.model.network_options import NetworkOptions
from orca.model.route_rules import RouteRules
from orca.model.spec import (
    ContainerImage,
    MountKind,
    MountSpec,
    PlacementSpec,
    PortSpec,
    Protocol,
    Resources,
    RouteSpec,
)
from orca.model.storage import local_volumes
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.unit.node.services.test_failover_predictions import plan

PUBLISHED = PortSpec(port=80, host_port=8080)
FORWARDED = RelayedPort(listen=81, port=80)
SOCKET = MountSpec(kind=MountKind.BIND, source="/var/run/docker.sock", target="/var/run/docker.sock")


def running(*specs, **options):
    return FailoverWorld.running(*specs, schema=5, **options)


def verdict(world):
    protection = world.view().protection
    return protection.label, [gap.kind.value for gap in protection.gaps]


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"ports": (PUBLISHED,), "relayed_ports": (8080,)}, None),
        ({"ingress": IngressSpec(tcp=(FORWARDED,))}, None),
        ({"ports": (PUBLISHED,)}, "port"),
        ({"ports": (replace(PUBLISHED, host_ip="127.0.0.1"),)}, "port"),
        ({"ingress": IngressSpec(tcp=(FORWARDED,), unheld_ports=(81,))}, "port"),
        ({"ports": (replace(PUBLISHED, protocol=Protocol.UDP),)}, "udp"),
        ({"routes": (RouteSpec(rules=RouteRules(hold=("POST",))),)}, "route"),
        ({"network": NetworkOptions(mode="host"), "networks": ()}, "host-network"),
        ({"mounts": (*app().mounts, SOCKET)}, "docker-socket"),
        ({"source": ContainerImage(image="mongo:7")}, "memory"),
        ({"source": ContainerImage(image="redis:7")}, "memory"),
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


def test_project_is_not_protected_without_a_quorum_to_spare():
    assert verdict(running(nodes="ab")) == ("not protected", ["quorum"])
    world = running()
    world.lose(world.view().standbys[0].node_name)
    world.run()
    assert verdict(world) == ("not protected", ["quorum"])


def test_project_is_partly_protected_until_every_node_is_upgraded():
    assert verdict(FailoverWorld.running(schema=4)) == ("partly protected", ["upgrade"])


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


@pytest.mark.parametrize("project", ["shop", "other"])
@pytest.mark.parametrize(("workers", "expected"), [(5, ("protected", [])), (6, ("partly protected", ["capacity"]))])
def test_replicas_without_volumes_need_room_after_a_loss_too(project, workers, expected):
    third = Resources(memory_bytes=running().nodes[0].memory_bytes * 3 // 10)
    world = running(replace(app(), resources=third))
    world.put(replace(app("worker", volume="", failover=None, replicas=workers), project=project, resources=third))
    world.run()
    assert verdict(world) == expected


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
