"""Application data on a real node: kept across updates, never opened twice, never replaced silently."""

import os
import shutil

import pytest

from tests.process.daemon import without_layers
from tests.process.daemon.repository import Repository
from tests.support.daemon import running_node
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]
WRITER = "trap 'sleep 0.5; echo stop >> /data/log; exit' TERM; echo start >> /data/log; while :; do sleep 0.1; done"


class App:
    """A Compose project with one service that logs its starts and stops to /data."""

    def __init__(self, node, directory, project, *volumes, image=WEB_IMAGE):
        self.node, self.project, self.volumes, self.image = node, project, list(volumes), image
        self.file = directory / "compose.yaml"

    def deploy(self, version=1, name="app"):
        self.service = f"{self.project}/{name}"
        self.file.write_text(f"""
name: {self.project}
volumes: {{data: }}
services:
  {name}:
    image: {self.image}
    command: [sh, -c, "{WRITER}"]
    environment: {{V: "{version}"}}
    volumes: {self.volumes}
""")
        return self.cli("deploy", str(self.file), "--prune")

    def cli(self, *args):
        return self.node.cli(*args).good()

    def run(self, command):
        return self.cli("exec", self.service, "--", "sh", "-c", command).out.split()

    def mounts(self):
        return self.node.cli("plan", str(self.file), "--json").json()["services"][0]["mounts"]

    def has_alert(self):
        alerts = self.node.get("/v1/alerts").json()["alerts"]
        return any(one["id"] == f"volume-lost:{self.service}" and one["state"] == "firing" for one in alerts)

    def start_blocked(self):
        self.cli("start", self.service, "--detach")
        until(self.has_alert, "the alert fires")
        assert self.node.containers(service=self.service) == []
        assert "--accept-empty" in self.node.service(self.service)["blocked"]

    def wait_recovered(self):
        self.node.wait_ready(self.service)
        until(lambda: not self.has_alert(), "the alert is resolved")


@pytest.mark.medium
def test_bind_is_created_and_never_has_two_writers(node, tmp_path):
    app = App(node, tmp_path, "order", "./deep/data:/data")
    assert "created" in app.deploy().err
    app.deploy(2)
    app.deploy(2, name="renamed")
    assert (tmp_path / "deep/data/log").read_text().split() == ["start", "stop", "start", "stop", "start"]
    (mount,) = app.mounts()
    assert (mount["handling"], mount["nodes"]) == ("pinned", [node.get("/v1/node").json()["facts"]["name"]])


def test_image_volume_survives_restart_update_and_removal_and_is_per_replica(node, tmp_path):
    image = ensure_image("orca-test-declared:1", changes=["VOLUME /data"])
    app = App(node, tmp_path, "declared", image=image)
    app.deploy()
    app.cli("restart", app.service)
    app.deploy(2)
    app.cli("rm", app.service, "--yes")
    app.deploy(2)
    assert app.run("cat /data/log") == ["start", "stop"] * 3 + ["start"]
    assert "empty" in app.cli("scale", f"{app.service}=2").err
    assert app.cli("exec", f"{app.service}.2", "--", "cat", "/data/log").out == "start\n"


@pytest.mark.medium
def test_directory_replaced_by_an_empty_one_blocks_until_it_is_back(node, tmp_path):
    app, data = App(node, tmp_path, "unmounted", "./data:/data"), tmp_path / "data"
    app.deploy()
    app.cli("stop", app.service)
    data.rename(tmp_path / "disk")
    data.mkdir()
    app.start_blocked()
    (tmp_path / "disk").rename(data)
    app.wait_recovered()
    assert app.run("cat /data/log") == ["start", "stop", "start"]


@pytest.mark.parametrize("source", ["data", "./data"])
def test_deleted_data_blocks_until_it_is_restored_or_abandoned(node, tmp_path, source):
    app = App(node, tmp_path, "deleted-named" if source == "data" else "deleted-bind", f"{source}:/data")

    def lose_data():
        if source == "data":
            for container in node.containers(service=app.service, every=True):
                docker("rm", container)
            docker("volume", "rm", *docker("volume", "ls", "-q", "-f", f"label=orca.project={app.project}").split())
        else:
            shutil.rmtree(tmp_path / "data")
        app.start_blocked()

    app.deploy()
    app.run(
        "echo row > /data/table; chown -R 70:70 /data; chmod 700 /data"
        if os.geteuid() == 0
        else "echo row > /data/table"
    )
    show = "cat /data/table; stat -c '%u %a' /data /data/table"
    before = app.run(show)
    app.cli("stop", app.service)
    key, backup = node.file("key", app.cli("backup", "key", "--new").out), str(tmp_path / "backup")
    app.cli("backup", "volume", app.mounts()[0]["volume"], backup)
    lose_data()
    app.cli("backup", "restore", backup, "--recovery-key-file", key)
    app.wait_recovered()
    assert app.run(show) == before

    app.run("echo later > /data/table; echo own > /outside")
    app.cli("stop", app.service)
    app.cli("backup", "restore", backup, "--recovery-key-file", key, "--overwrite")
    app.cli("start", app.service)
    assert app.run(show) == before
    assert app.run("cat /outside") == ["own"], "the stopped container's files outlast a restore of its volume"

    app.cli("stop", app.service)
    lose_data()
    assert node.cli("start", app.service).code == 4
    assert node.cli("deploy", str(app.file)).code == 1
    assert "--accept-empty" in app.cli("why", app.service).out
    app.cli("start", app.service, "--accept-empty")
    assert node.ready(app.service, 1)
    app.wait_recovered()
    assert app.run("ls /data") == ["log"]


def test_application_saves_its_settings_to_the_host(node, tmp_path):
    app = App(node, tmp_path, "settings", "./settings.yaml:/app/settings.yaml")
    (tmp_path / "settings.yaml").write_text("first")
    app.deploy()
    app.run("echo saved > /app/settings.yaml")
    assert (tmp_path / "settings.yaml").read_text() == "saved\n"
    (tmp_path / "edited").write_text("edited")
    (tmp_path / "edited").replace(tmp_path / "settings.yaml")
    app.deploy(version=2)
    assert app.run("cat /app/settings.yaml") == ["edited"]


def test_config_edit_rolls_out_and_back(node, tmp_path):
    checkout = Repository(tmp_path / "config")
    app = App(node, checkout.path, "config", "./app.conf:/app.conf", "./site:/site:ro")
    for text in ("one", "two"):
        checkout.commit({"app.conf": f"{text}\n", f"site/{text}": ""})
        app.deploy()
    assert app.run("cat /app.conf; ls /site") == ["two", "one", "two"]
    assert [one["handling"] for one in app.mounts()] == ["unpinned", "shipped"]
    app.deploy()
    assert node.service(app.service)["revision"] == 2
    shutil.rmtree(checkout.path / "site")
    app.cli("rollback", app.service)
    assert app.run("cat /app.conf; ls /site") == ["one", "one"]


def check_data_moves_into_the_volume_of_a_server(node, directory):
    """The service gets the volume when its image gets the name of one that Orca knows."""
    app = App(node, directory, "known", image=ensure_image("orca-test-writer:1", changes=["WORKDIR /data"]))
    app.deploy()
    app.run("mkdir -m 700 /data/private; echo kept >/data/private/key; chown -R 70:70 /data/private; touch /other")

    app.image = ensure_image("orca.test/minio/minio:1", changes=["WORKDIR /data"])
    app.deploy()

    assert app.run("cat /data/log /data/private/key") == ["start", "stop", "start", "kept"]
    assert app.run("stat -c '%a %u' /data/private; test ! -e /other") == ["700", "70"]
    app.cli("rollback", app.service)
    assert app.run("cat /data/log") == ["start", "stop", "start", "stop", "start"]


@pytest.mark.medium
def test_data_in_a_container_moves_into_the_volume_that_its_server_gets(node, tmp_path):
    check_data_moves_into_the_volume_of_a_server(node, tmp_path)


def test_data_also_moves_if_the_node_cannot_reach_the_layer(tmp_path):
    with running_node(program=without_layers.PROGRAM) as node:
        check_data_moves_into_the_volume_of_a_server(node, tmp_path)
