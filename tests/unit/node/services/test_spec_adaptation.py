"""Which published ports the ingress takes over at a deploy, and which servers get an append-only file."""

import json

import pytest
from msgspec.structs import replace

from consensus.state.commands import RollbackService
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.handlers.deploys.rollbacks import roll_back_service
from consensus.state.handlers.restores.goals import revisions_for_goals
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.records.restores import ServiceGoal
from node.network.firewall.port_decisions import served_ports
from node.services.spec_adaptation import (
    adaptation_notes,
    with_append_only_setting,
    with_project_spelling,
    with_relayed_ports,
    with_stored_marks,
)
from orca.model.apps.redis_server import replies_from_memory
from orca.model.images.pins import ImagePin, with_pin
from orca.model.ingress.published_ports import public_relays_of
from orca.model.nodes.facts import HeldPort
from orca.model.spec.service import ImageOrigin
from orca.model.updates.setting import UpdateSetting
from orca.specs.reader_types import FileAccess
from orca.specs.service_validation import find_limit_faults
from orca.specs.text_loader import read_text
from tests.support.consensus.scheduler.failover_world import FailoverWorld

INGRESS = tuple(HeldPort(host="::", port=port, holder="ingress") for port in (80, 443))


def read(fails_over=True, **keys):
    service = {"image": "web:1", "restart": "always", "volumes": ["data:/data"]} | keys
    compose = {"x-orca": {"failover": fails_over}, "services": {"app": service}, "volumes": {"data": {}}}
    surroundings = {"files": FileAccess(None), "environment": {}, "profiles": frozenset(), "directory": None}
    return read_text(json.dumps(compose), filename="compose.yaml", project="shop", **surroundings)


def spec_of(**keys):
    reading = read(**keys)
    assert not reading.findings.problems
    return reading.services[0].spec


@pytest.fixture(scope="module")
def world():
    return FailoverWorld.running(schema=SCHEMA)


def relayed(world, spec, *, is_confined=False, **first_node):
    nodes = [replace(node, held_ports=INGRESS) for node in world.nodes]
    nodes[0] = replace(nodes[0], **first_node)
    return with_relayed_ports(world.state, nodes, spec, is_confined=is_confined).relayed_ports


@pytest.mark.parametrize(
    ("ports", "ingress", "expected"),
    [
        (["8080:80", "22:22", "53:53/udp", "9000"], {}, (22, 8080)),
        (["0.0.0.0:8080:80", "[::]:8080:80"], {}, (8080,)),
        (["10.0.0.1:81:81", "[::]:82:82"], {}, ()),
        (["8080:80", "22:22"], {"unheld_ports": 22}, (8080,)),
        (["8080:80", "443:443"], {"hold": False}, (443,)),
    ],
)
def test_failover_relays_the_tcp_ports_that_are_open_to_everyone(world, ports, ingress, expected):
    assert relayed(world, spec_of(ports=ports, **{"x-orca": {"ingress": ingress}})) == expected


@pytest.mark.parametrize(
    ("ports", "expected"),
    [
        (["127.0.0.1:8080:80", "127.0.0.9:81:81", "[::1]:82:82"], (81, 82, 8080)),
        (["127.0.0.1:8080:80", "[::1]:8080:80"], (8080,)),
        (["127.0.0.1:8080:80", "10.0.0.1:8080:80"], ()),
        (["127.0.0.1:8080:80", "[::]:8080:80"], ()),
        (["127.0.0.1:8080:80", "127.0.0.2:8080:81"], ()),
        (["127.0.0.1:80:80", "127.0.0.1:53:53/udp"], ()),
    ],
)
def test_port_on_loopback_is_relayed_but_never_in_public(ports, expected):
    world = FailoverWorld.running(schema=SCHEMA)
    spec = spec_of(ports=ports)
    spec = replace(spec, relayed_ports=relayed(world, spec))
    assert spec.relayed_ports == expected
    assert not public_relays_of(spec)
    assert not served_ports([spec])
    assert "every node" not in "".join(adaptation_notes(world.state, [spec]))


def test_same_file_leaves_the_port_on_loopback_that_an_earlier_release_gave_to_docker():
    spec = spec_of(ports=["127.0.0.1:8080:80"])
    world = FailoverWorld.running(spec, schema=SCHEMA)
    assert relayed(world, spec) == ()
    assert relayed(world, replace(spec, updates=UpdateSetting())) == (8080,)

    world.stop(spec.id)
    assert relayed(world, spec) == (8080,)
    world.put(replace(spec, relayed_ports=(8080,)))
    assert relayed(world, spec) == (8080,)


def test_web_ports_are_shared_without_failover_if_docker_could_not_publish_them(world):
    spec = spec_of(fails_over=False, ports=["80:80", "443:443", "8080:80"])
    assert relayed(world, spec) == (80, 443)
    assert relayed(world, spec, held_ports=()) == ()
    assert relayed(world, spec, owner_uid=1000) == ()
    assert relayed(world, spec, is_confined=True) == ()


@pytest.mark.parametrize(("first", "second"), [("my_shop", "my-shop"), ("my-shop", "my_shop"), ("my-shop", "other")])
def test_project_keeps_the_spelling_of_its_first_deploy(first, second):
    def spelled(name):
        return replace(spec_of(), project="my-shop", labels=spec_of().labels | {"com.docker.compose.project": name})

    world = FailoverWorld.running(spelled(first), schema=SCHEMA)
    assert list(with_project_spelling(world.state, [spelled(second)])) == [spelled(first)]


@pytest.mark.parametrize("mark", ["holds_calls", "is_tunnel"])
def test_same_file_equals_the_spec_that_an_earlier_release_has_marked(mark):
    stored = replace(spec_of(), **{mark: True})
    world = FailoverWorld.running(stored, schema=SCHEMA)
    assert with_stored_marks(world.state, spec_of()) == stored

    new = replace(spec_of(), name="new")
    assert with_stored_marks(world.state, new) == new


def roll_back(world):
    state = world.state
    command = RollbackService(request_id="back", actor="test", at_ms=world.at_ms, service="shop/app", to=1)
    roll_back_service(state, state.revision, state.services["shop/app"], command)
    return state.services["shop/app"].current


def restore(world):
    (revision,) = revisions_for_goals(world.state, {"shop/app": ServiceGoal(revision=1, is_running=True)})
    return revision


@pytest.mark.parametrize("go_back", [roll_back, restore])
@pytest.mark.parametrize("mark", ["holds_calls", "is_tunnel"])
def test_earlier_revision_keeps_the_stored_marks_and_its_containers(go_back, mark):
    world = FailoverWorld.running(spec_of(), schema=SCHEMA)
    template = world.state.services["shop/app"].current.template
    world.put(replace(spec_of(image="web:2"), **{mark: True}))
    world.run(30)

    revision = go_back(world)
    assert (revision.spec, revision.template) == (replace(spec_of(), **{mark: True}), template)


@pytest.mark.parametrize("go_back", [roll_back, restore])
@pytest.mark.parametrize("project", ["shop", "wiki"])
def test_earlier_revision_does_not_take_a_port_back_from_another_service(go_back, project):
    published = replace(spec_of(fails_over=False, ports=["80:80"]), relayed_ports=(80,))
    world = FailoverWorld.running(published, schema=SCHEMA)
    world.put(spec_of(fails_over=False))
    world.put(replace(published, project=project, name="proxy", mounts=()))
    with pytest.raises(CommandRejected, match="port 80"):
        go_back(world)

    world.remove(f"{project}/proxy")
    assert go_back(world).spec.relayed_ports == (80,)


@pytest.mark.parametrize("go_back", [roll_back, restore])
@pytest.mark.parametrize("has_worked", [True, False])
def test_earlier_revision_gets_the_held_ports_and_the_file_once_those_have_worked(go_back, has_worked):
    world = FailoverWorld.running(spec_of(fails_over=False, image="redis:6", ports=["6379:6379"]), schema=SCHEMA)
    world.run(30)
    later = spec_of(image="redis:7", ports=["6379:6379", "81:81"])
    world.put(replace(later, relayed_ports=(81, 6379), has_append_only_file=True))
    if has_worked:
        world.run(30)
    templates = [revision.template for revision in world.state.services["shop/app"].revisions]

    revision = go_back(world)
    assert (revision.spec.source.image, revision.spec.fails_over) == ("redis:6", True)
    assert revision.spec.relayed_ports == ((6379,) if has_worked else ())
    assert revision.spec.has_append_only_file == has_worked
    assert (revision.template not in templates) == has_worked


def test_project_rollback_takes_a_port_back_from_the_new_service_that_it_stops():
    published = replace(spec_of(fails_over=False, ports=["80:80"]), relayed_ports=(80,))
    world = FailoverWorld.running(published, schema=SCHEMA)
    world.run(30)
    world.put(spec_of(fails_over=False), replace(published, name="proxy", mounts=()))

    world.order(RollbackProject, project="shop", release=world.state.releases["shop"].number)
    proxy = world.record("shop/proxy")
    assert world.record("shop/app").spec == published
    assert (proxy.is_stopped, proxy.spec.relayed_ports, proxy.spec.ports[0].host_port) == (True, (), None)


def test_opt_out_must_name_a_port_of_the_host():
    (problem,) = find_limit_faults(spec_of(ports=["8080:80"], **{"x-orca": {"ingress": {"unheld_ports": [80]}}}))
    assert "port 80 is neither" in problem.message


@pytest.mark.parametrize(
    ("flags", "is_adapted", "is_unsafe"),
    [
        ("--dir /data/x", True, True),
        ("--appendonly no", False, True),
        ("--appendonly yes --appendfsync always", False, False),
    ],
)
def test_valkeys_variable_counts_like_its_command(world, flags, is_adapted, is_unsafe):
    written = spec_of(image="valkey/valkey:8", environment={"VALKEY_EXTRA_FLAGS": flags})
    spec = with_append_only_setting(world.state, written, None)
    assert (spec.has_append_only_file, replies_from_memory(spec)) == (is_adapted, is_unsafe)


def test_lines_that_plan_suggests_for_a_domain_are_valid():
    block = {"routes": [{"domain": "app.example.com", "port": 80}], "ingress": {"tls": "acme", "https": "redirect"}}
    assert list(find_limit_faults(spec_of(ports=["8080:80"], **{"x-orca": block}))) == []


@pytest.mark.parametrize(
    ("image", "command", "outcome"),
    [
        ("redis:7-alpine", None, "adapted"),
        ("mirror.example:5000/valkey/valkey:8@sha256:" + "0" * 64, None, "adapted"),
        ("redis", "--save 60 1 --loglevel warning", "adapted"),
        ("redis", "redis-server /etc/redis.conf", "adapted"),
        ("redis", "redis-server --appendonly yes", "adapted"),
        ("redis", "redis-server --appendonly yes --appendfsync always", "left"),
        ("redis", "redis-server --save '' --appendonly no", "left"),
        ("redis", ["redis-server", '--save ""'], "left"),
        ("redis", "redis-sentinel /etc/sentinel.conf", "left"),
        ("redis-commander", None, "left"),
        ("redis", "redis-server --appendonly no", "reported"),
        ("redis", "sh -c 'exec redis-server --requirepass x'", "reported"),
        ("redis", "--appendonly yes --appendfsync no", "left"),
        ("redis", "--appendonly yes --appendfsync no --io-threads 4", "adapted"),
        ("redis", "/etc/redis.conf --appendonly yes --appendfsync no", "adapted"),
        ("redis", "/etc/redis.conf --save ''", "adapted"),
        ("registry.example/redict:7", None, "reported"),
        ("registry.example/redict:7", "redict-server --appendonly yes --appendfsync always", "left"),
        ("someone/redis:7", None, "reported"),
    ],
)
def test_redis_that_persists_gets_an_append_only_file_or_is_reported(world, image, command, outcome):
    spec = with_append_only_setting(world.state, spec_of(image=image, command=command), None)
    assert (spec.has_append_only_file, replies_from_memory(spec)) == (outcome == "adapted", outcome != "left")
    assert ("append-only" in "".join(adaptation_notes(world.state, [spec]))) == spec.has_append_only_file


def test_redis_keeps_its_file_without_failover_in_a_preview_and_after_a_removal(world):
    plain = spec_of(fails_over=False, image="redis")
    assert not with_append_only_setting(world.state, plain, None).has_append_only_file

    adapted = FailoverWorld.running(replace(spec_of(image="redis"), has_append_only_file=True), schema=SCHEMA)
    state = adapted.state
    assert with_append_only_setting(state, plain, None).has_append_only_file
    assert with_append_only_setting(state, replace(plain, project="preview"), "shop").has_append_only_file

    adapted.remove("shop/app")
    assert with_append_only_setting(adapted.state, plain, None).has_append_only_file


def test_redis_gets_the_file_before_the_volumes_of_its_image_are_known():
    world = FailoverWorld.running(schema=SCHEMA)
    unresolved = spec_of(image="redis:7", volumes=[])
    without_volume = with_pin(unresolved, ImagePin(digest=f"sha256:{'a' * 64}", origin=ImageOrigin(fingerprint="a")))
    assert not with_append_only_setting(world.state, without_volume, None).has_append_only_file

    deployed = with_append_only_setting(world.state, unresolved, None)
    assert deployed.has_append_only_file

    world.put(deployed)
    assert with_append_only_setting(world.state, without_volume, None).has_append_only_file
