"""A built image in a mixed cluster: from Docker 20.10's classic store to the containerd store of current engines.

Also images that the containerd store inspects as empty.
"""

import gzip
import json

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker, old_docker
from tests.support.image_app import App
from tests.support.images import busybox_tar

UNREPEATABLE = "RUN cat /proc/sys/kernel/random/uuid > /build-id\n"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker(), current_docker(), old_docker()], has_registry=True) as running:
        yield running


def test_built_image_outlives_its_builder_and_a_cold_rebuild_changes_nothing(cluster):
    first, second, builder = cluster.hosts
    builds = []

    def check_out(host, version):
        app = App(host.terminal.path("."), "shop")
        app.source(version, more=UNREPEATABLE)
        app.service('build = "./src"', "[service.placement]", 'prefer = [{ match = "name == n3", weight = 100 }]')

    def served():
        found = [(host, one) for host in cluster.live for one in host.container_ids("shop/app")[:1]]
        return [(host.name, host.docker("exec", one, "cat", "/version", "/build-id")) for host, one in found]

    for version in ("one", "two"):
        check_out(builder, version)
        assert "warning" not in builder.terminal.orca("deploy", "service.toml", "--project", "shop").good().err
        builds += served()
    assert [(name, text[:3]) for name, text in builds] == [("n3", "one"), ("n3", "two")]
    builder.cut_power()
    assert [text for _, text in wait_for(served, "the replica moves")] == [builds[1][1]]

    check_out(second, "two")
    second.terminal.orca("plan", "service.toml", "--project", "shop", "--exit-code").good()
    assert "unchanged" in second.terminal.orca("deploy", "service.toml", "--project", "shop").good().err
    first.orca("rollback", "shop/app").good()
    assert first.orca("exec", "shop/app", "--", "cat", "/version", "/build-id").good().out == builds[0][1]


def test_images_that_inspect_as_empty_are_told_apart_and_keep_their_volumes(cluster):
    """The containerd store does not download a layer that it has in another compression."""
    layer, host = busybox_tar(), cluster.live[0]

    def push(image, release, level=1):
        config = {"Cmd": ["/bin/sleep", "600"], "Env": [f"RELEASE={release}"], "Volumes": {"/data": {}}}
        cluster.registry.push_layers(image, config | {"StopSignal": "SIGKILL"}, [gzip.compress(layer, level, mtime=0)])

    def deploy(name):
        host.deploy(f'project = "empty"\n[[service]]\nname = "{name}"\nimage = "{name}:1"\npull = "always"\n')
        (replica,) = cluster.ready_replicas(f"empty/{name}")
        return replica

    push("base:1", "base", level=9)
    for one in cluster.live:
        one.docker("pull", "base:1")
    push("app:1", "one")
    push("other:1", "other")
    first = deploy("app")
    assert not json.loads(first.host.docker("image", "inspect", first.container["Image"]))[0]["RootFS"].get("Layers")
    first.host.docker("exec", first.container["Id"], "/bin/touch", "/data/kept")
    push("app:1", "two")
    second = deploy("app")
    assert second.env["RELEASE"] == "two"
    assert second.host.docker("exec", second.container["Id"], "/bin/ls", "/data").split() == ["kept"]
    with cluster.placing_on(second.host):
        assert deploy("other").env["RELEASE"] == "other"
