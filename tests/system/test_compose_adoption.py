"""The guestbook moves from the real Docker Compose on one host to Orca on three, with a client writing throughout."""

import sys

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.databases import deploy
from tests.support.hosts.engines import current_docker
from tests.support.hosts.registry import PGDATA
from tests.support.hosts.volumes import view
from tests.support.hosts.writer import Writer
from tests.support.images import WEB_IMAGE
from tests.system.guestbook import DB, DOMAIN, Guestbook

pytestmark = [pytest.mark.steps, pytest.mark.compose]
PORT = 8080
OVERRIDE = f"""
services:
  web:
    ports: ["{PORT}:80"]
    deploy:
      replicas: 1
  app:
    healthcheck:
      test: [CMD, bash, -c, ": < /dev/tcp/127.0.0.1/8000"]
      interval: 1s
"""
"""Compose needs a published port, which only one replica can have, and a health check for `service_healthy`."""
DATABASE_UPDATE = """
services:
  web: !reset null
  app: !reset null
  db:
    environment:
      UPDATE: "1"
"""
"""Leaves the app out, which spares the deploying host a build."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, size=1, has_registry=True) as running:
        yield running


@pytest.fixture(scope="module")
def site(cluster):
    """The example under Compose. The client uses the same address before and after the adoption."""
    host = cluster.hosts[0]
    site = Guestbook(cluster, Writer(cluster, DOMAIN, DB, [host], PORT, writes_per_s=20), web_replicas=1)
    site.check_out(host)
    host.path("compose.override.yaml").write_text(OVERRIDE)
    host.run("docker", "build", "--tag", "guestbook-app", "app").good()  # Compose rejects some builds of buildx
    host.run("docker", "compose", "up", "--no-build", "--quiet-pull", "--wait").good()
    with site.writer:
        site.writer.wait_for_writes()
        yield site


def test_adoption_keeps_every_row_written_under_compose(cluster, site, request, capsys):
    host = cluster.hosts[0]
    host.orca("deploy", "--adopt").good()
    site.check()
    assert not host.run("docker", "compose", "ps", "--quiet").good().out
    downtime_s = round(site.writer.longest_gap_s(), 1)
    request.node.user_properties.append(("adoption_downtime_s", downtime_s))  # for the JUnit report
    with capsys.disabled():
        print(f"\nadoption downtime: {downtime_s} s (goal: under 15 s)", file=sys.stderr)  # noqa: T201


def test_two_nodes_join_and_serve_every_row(cluster, site):
    with site.writer.without_errors():
        cluster.provision(cluster.hosts[1:])
        cluster.join(cluster.hosts[1:])
        site.check()


def test_new_database_container_stays_with_the_adopted_volume(cluster, site):
    first, second, _ = cluster.hosts
    terminal = second.terminal
    site.check_out(terminal)
    terminal.path("compose.override.yaml").write_text(DATABASE_UPDATE)
    terminal.orca("deploy").good()
    site.check()
    (database,) = cluster.ready_replicas(DB)
    volumes = {mount["Destination"]: mount.get("Name") for mount in database.container["Mounts"]}
    assert (database.host.name, database.env["UPDATE"], volumes[PGDATA]) == (first.name, "1", "guestbook_db-data")


def test_rollback_from_a_third_host_stays_with_the_adopted_volume(cluster, site):
    cluster.hosts[2].orca("rollback", DB).good()
    site.check()
    (database,) = cluster.ready_replicas(DB)
    assert (database.host, "UPDATE" in database.env) == (cluster.hosts[0], False)


def test_external_volume_places_its_service_on_the_host_that_has_it(cluster):
    host = cluster.hosts[1]
    host.docker("run", "--rm", "--volume", "archive:/archive", WEB_IMAGE, "sh", "-c", "echo kept > /archive/file")
    reader = {"image": WEB_IMAGE, "command": "sleep 999", "restart": "always", "volumes": ["archive:/archive"]}
    deploy(cluster.hosts[2], {"reader": reader}, volumes={"archive": {"external": True}})
    (replica,) = cluster.ready_replicas("storage/reader")
    assert replica.host is host
    assert cluster.orca("exec", "storage/reader", "--", "cat", "/archive/file").out == "kept\n"
    assert not any("archive" in other.docker("volume", "ls", "--quiet") for other in cluster.others(host))


def test_project_removed_while_its_host_is_off_keeps_its_data_and_declared_standby(cluster):
    first, _, host = cluster.hosts
    writer = {"image": WEB_IMAGE, "command": "sleep 999", "volumes": ["/notes"]}
    with cluster.placing_on(host):
        deploy(first, {"writer": writer})
    cluster.orca("exec", "storage/writer", "--", "sh", "-c", "echo kept > /notes/file")
    writer["x-orca"] = {"standby": {"to": first.name, "every": "1h"}}
    deploy(first, {"writer": writer})
    wait_for(lambda: (view(cluster, "storage/writer-notes")["standby"] or {}).get("data_at_ms"), "the first copy")
    assert "`standby` setting" in first.orca("volume", "standby", "storage/writer-notes", "--off").err

    host.cut_power()
    cluster.wait_for_members()
    down = first.orca("down", "storage", "--yes").good()
    assert f"kept volume storage/writer-notes on {host.name}, with a file standby on {first.name}" in down.out
    cluster.power_on(host)
    wait_for(lambda: not cluster.replicas("storage/writer"), "the host runs no removed replica")
    deploy(first, {"writer": writer})
    assert cluster.orca("exec", "storage/writer", "--", "cat", "/notes/file").out == "kept\n"
