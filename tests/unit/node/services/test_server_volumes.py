"""A well-known server gets a volume for its data at a deploy, and the data of its earlier container moves into it."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.scheduler.failover.service_gaps import service_gaps
from consensus.state.commands import PutServices, SpecEntry
from consensus.state.commands.updates import BeginUpdate
from consensus.state.schema import schema_of
from node.services.request_to_command import check_specs
from node.services.spec_adaptation import with_append_only_setting, with_server_volume
from node.workloads.own_files.policy import Fate, SavedLayer, fate_of, may_read, nodes_to_ask
from node.workloads.own_files.server_data import has_server_data
from orca.errors import InvalidSpecError
from orca.model.apps.data_paths import data_path_of, data_paths_of, with_data_path
from orca.model.failover.protection import GapKind
from orca.model.failover.settings import FailoverSpec
from orca.model.images.pins import ImagePin, with_pin, without_pin
from orca.model.spec.service import MountKind, MountSpec
from orca.model.volumes.storage import volumes_of
from orca.specs.image_catalog import CATALOG
from tests.support.consensus.desired_state import Cluster, make_spec
from tests.support.consensus.scheduler.fake_world import World, make_node


def server(image="redis:8", declared=(), **fields):
    return with_pin(make_spec(image=image, **fields), ImagePin(digest="sha256:" + "0" * 64, volumes=declared))


def mounting(target, kind=MountKind.VOLUME):
    return (MountSpec(target=target, kind=kind, source="own"),)


@pytest.mark.parametrize(
    ("spec", "path"),
    [
        (server(), "/data"),
        (server("docker.io/library/redis:8@sha256:" + "0" * 64), "/data"),
        (server("mirror.example:5000/hub/valkey/valkey"), "/data"),
        (server("mirror.example/mongo"), "/data/db"),
        (server("grafana/grafana", mounts=mounting("/var/lib/grafana/dashboards")), "/var/lib/grafana"),
        (server("eclipse-mosquitto", declared=("/mosquitto/log",)), "/mosquitto/data"),
        (server("postgres:18"), "/var/lib/postgresql"),
        (server("postgres:17", declared=("/var/lib/postgresql/data",)), ""),
        (server("redis:7", declared=("/data",)), ""),
        (server("mongo", mounts=mounting("/data")), ""),
        (server(mounts=mounting("/data", MountKind.TMPFS)), ""),
        (server(failover=FailoverSpec(disposable=("/data/",))), ""),
        (server("bitnami/redis"), ""),
        (server("shop-web"), ""),
    ],
)
def test_server_gets_a_volume_unless_something_else_is_at_its_data_path(spec, path):
    adapted = with_server_volume(Cluster().state, spec)
    assert data_path_of(adapted) == path
    assert without_pin(adapted) == without_pin(spec)


def test_table_agrees_with_what_the_generator_keeps():
    servers = [known for known in CATALOG.values() if known.is_alone and known.link is None]
    assert all(known.keeps[0] in data_paths_of(known.image) for known in servers)


def test_volume_is_the_one_that_an_image_would_declare_and_stays_with_a_derived_image():
    present = with_data_path(server())
    assert volumes_of(present) == volumes_of(server("redis:7", declared=("/data",)))
    assert volumes_of(with_data_path(server("shop-redis"), present)) == volumes_of(present)
    assert volumes_of(with_data_path(server(declared=("/data",)), present)) == volumes_of(present)
    assert not data_path_of(with_data_path(server(mounts=mounting("/data")), present))


def test_redis_is_an_exception_to_the_protection_until_a_deploy_gives_it_the_volume_and_its_setting():
    state = Cluster().state
    stored = server(failover=FailoverSpec())
    assert [(gap.kind, gap.fix) for gap in service_gaps(stored)] == [(GapKind.MEMORY, "deploy again")]

    deployed = with_append_only_setting(state, with_server_volume(state, stored), None)
    assert deployed.has_append_only_file
    assert not list(service_gaps(deployed))


def test_volume_waits_until_every_node_can_move_the_data():
    state = Cluster().state
    stamp = {"request_id": "r", "at_ms": 1, "actor": "ann"}
    release = PutServices(**stamp, entries=(SpecEntry(spec=with_server_volume(state, server()), template="t"),))
    update = BeginUpdate(**stamp, project="shop", release=release, preview="p", check=(), downtime_s=1, has_data=True)
    assert (schema_of(release), schema_of(update)) == (9, 9)

    state.schema = 8
    assert with_server_volume(state, server()) == server()


def test_data_of_the_earlier_container_is_kept_for_the_new_one_and_every_revision_has_the_volume():
    world = World(nodes=(make_node("a"), make_node("b")))
    world.put(server(replicas=1))
    world.settle()
    (earlier,) = world.copies()
    saved = SavedLayer(replica=earlier, left_at_ms=world.at_ms, has_data=True)

    def fate(layer, *, is_for_volume=True):
        alive = world.observed.nodes
        return fate_of(layer, world.state, world.statuses, alive, world.at_ms + 600_000, is_for_volume=is_for_volume)

    world.at_ms += 1000
    world.put(with_server_volume(world.state, server(replicas=1)))
    assert [data_path_of(revision.spec) for revision in world.record("default/web").revisions] == ["/data", "/data"]
    world.stop("default/web")
    world.settle()
    assert (fate(saved), fate(saved, is_for_volume=False)) == (Fate.KEEP, Fate.DELETE)

    world.start("default/web")
    world.settle()
    (later,) = world.copies()
    elsewhere = replace(later, node="elsewhere")
    assert nodes_to_ask(world.state, world.statuses, world.observed.nodes, elsewhere) == [earlier.node]
    assert may_read(world.state, later.node, earlier)
    assert (fate(saved), fate(replace(saved, is_taken=True))) == (Fate.SET_ASIDE, Fate.DELETE)


async def test_only_files_in_the_layer_itself_count_as_a_servers_data(tmp_path):
    spec = with_data_path(server("mongo"))
    (tmp_path / "host/db").mkdir(parents=True)
    (tmp_path / "host/db/private").touch()
    for name in ("linked", "mounted/data/db", "written/data/db"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "linked/data").symlink_to(tmp_path / "host")
    (tmp_path / "written/data/db/journal").touch()
    saved = SimpleNamespace(is_archive=False)

    found = [await has_server_data(saved, tmp_path / name, spec) for name in ("linked", "mounted", "written")]

    assert found == [False, False, True]


@pytest.mark.parametrize("path", ["/../../../etc", "/data/../../..", "/"])
def test_request_cannot_name_a_data_path_that_leads_out_of_the_saved_layer(path):
    spec = with_data_path(make_spec(image="redis:8"))
    check_specs(Cluster().state, (spec,), lambda _digest: True)
    with pytest.raises(InvalidSpecError) as raised:
        check_specs(
            Cluster().state, (replace(spec, source=replace(spec.source, data_path=path)),), lambda _digest: True
        )
    assert "data_path" in str(raised.value.problems)
