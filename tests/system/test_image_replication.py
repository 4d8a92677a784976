"""A built image in a mixed cluster: from Docker 20.10's classic store to the containerd store of current engines."""

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker, old_docker
from tests.support.image_app import App

UNREPEATABLE = "RUN cat /proc/sys/kernel/random/uuid > /build-id\n"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker(), current_docker(), old_docker()]) as running:
        yield running


def test_built_image_outlives_its_builder_and_a_cold_rebuild_changes_nothing(cluster):
    first, second, builder = cluster.hosts
    builds = []

    def check_out(host, version):
        app = App(host.path("."), "shop")
        app.source(version, more=UNREPEATABLE)
        app.service('build = "./src"', "[service.placement]", 'prefer = [{ match = "name == n3", weight = 100 }]')

    def served():
        found = [(host, one) for host in cluster.live for one in host.container_ids("shop/app")[:1]]
        return [(host.name, host.docker("exec", one, "cat", "/version", "/build-id")) for host, one in found]

    for version in ("one", "two"):
        check_out(builder, version)
        assert "warning" not in builder.orca("deploy", "service.toml", "--project", "shop").good().err
        builds += served()
    assert [(name, text[:3]) for name, text in builds] == [("n3", "one"), ("n3", "two")]
    builder.cut_power()
    assert [text for _, text in wait_for(served, "the replica moves")] == [builds[1][1]]

    check_out(second, "two")
    second.orca("plan", "service.toml", "--project", "shop", "--exit-code").good()
    assert "unchanged" in second.orca("deploy", "service.toml", "--project", "shop").good().err
    first.orca("rollback", "shop/app").good()
    assert first.orca("exec", "shop/app", "--", "cat", "/version", "/build-id").good().out == builds[0][1]
