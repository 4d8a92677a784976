"""Private images on a worker that has no `docker login` of its own."""

import base64
import json
import os
import tempfile
from pathlib import Path

import pytest

from tests.support.image_app import App
from tests.support.images import ensure_image, remove_by_label
from tests.support.local_cluster import Peer
from tests.support.loopback_registry import PASSWORD, USER, needs_registry, running_registries
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, needs_registry, pytest.mark.long]
ON_WORKER = ("[service.placement]", 'node = "n2"')


class DockerPeer(Peer):
    def up_command(self):
        return [word for word in super().up_command() if word != "--no-docker"]

    def start(self):
        super().start()
        self.cluster = self.get("/v1/status").json()["cluster"]


@pytest.fixture(scope="module")
def nodes():
    ensure_image()
    with tempfile.TemporaryDirectory(prefix="orca-") as one, tempfile.TemporaryDirectory(prefix="orca-") as other:
        member, worker = (
            DockerPeer(Path(home), name=name, env={"HOME": home, "DOCKER_CONFIG": home})
            for name, home in (("n1", one), ("n2", other))
        )
        try:
            member.start()
            worker.peers, worker.token = (member.address,), member.make_token(role="worker")
            worker.start()
            until(lambda: len(worker.get("/v1/status").json()["nodes"]) == 2, "the worker has joined")
            yield member, worker
        finally:
            for node in (member, worker):
                if node.is_running:
                    node.kill()
            remove_by_label(f"orca.cluster={member.cluster}")


@pytest.fixture
def registries():
    with running_registries() as made:
        yield made


@pytest.fixture
def app(tmp_path, nodes, registries):
    made = App(tmp_path / "app")
    made.source("private")
    made.publish(f"{registries.open}/{made.project}:1")
    made.service(f'image = "{registries.private}/{made.project}:1"', *ON_WORKER)
    yield made
    nodes[0].cli("rm", "-y", made.id)
    made.clean()


def docker_login(directory, *registries):
    auth = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
    (directory / "config.json").write_text(json.dumps({"auths": {one: {"auth": auth} for one in registries}}))


def logins(node, registry):
    return [one["project"] for one in node.get("/v1/registries").json()["logins"] if one["registry"] == registry]


def test_login_serves_every_node_until_logout(nodes, registries, app):
    member, worker = nodes
    login = ("registry", "login", registries.private, "-u", USER, "--password-stdin")
    wrong = member.cli(*login, stdin=b"wrong\n")
    assert (wrong.code, "rejected the credentials" in wrong.err) == (7, True), wrong
    assert logins(member, registries.private) == []
    worker.cli(*login, stdin=f"{PASSWORD}\r\n".encode()).good()
    listed = member.cli("registry", "ls").good().out
    assert registries.private in listed
    member.cli(*app.args()).good()
    assert member.get("/v1/secrets").json()["secrets"] == []
    visible = [member.get(f"/v1/{path}").text for path in ("registries", "audit", "events", "services")]
    assert PASSWORD not in "".join((listed, member.log, worker.log, *visible))
    member.cli("registry", "logout", registries.private).good()
    assert member.cli("registry", "logout", registries.private).code == 3


def test_docker_login_on_one_node_is_enough(nodes, registries, app):
    member, _ = nodes
    docker_login(member.directory, registries.private)
    reply = member.deploy_text((app.path / "service.toml").read_text(), app.project).json()
    assert "stored the Docker login" in reply["warnings"][0]
    member.wait_ready(app.id)


def test_credential_helper_of_the_client_serves_only_its_project(nodes, registries, app, tmp_path, monkeypatch):
    member, worker = nodes
    helper = tmp_path / "docker-credential-test"
    helper.write_text(f"#!/bin/sh\ncat >/dev/null\necho '{json.dumps({'Username': USER, 'Secret': PASSWORD})}'\n")
    helper.chmod(0o755)
    (tmp_path / "config.json").write_text(json.dumps({"credHelpers": {registries.private: "test"}}))
    with monkeypatch.context() as patch:
        patch.setenv("DOCKER_CONFIG", str(tmp_path))
        patch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
        assert "sha256:" in worker.cli(*app.args("plan")).good().out
        assert logins(member, registries.private) == []
        worker.cli(*app.args()).good()
    assert logins(member, registries.private) == [app.project]

    made = member.cli("--json", "token", "create", "--api", "ci", "--role", "deployer", "--project", "other").good()
    token, other = ("--token", made.json()["token"]), App(app.path, "other")
    assert app.project not in member.cli(*token, "registry", "ls").good().out
    repository = f"{registries.private}/{app.project}"
    for image in (f"{repository}:1", f"{repository}@{member.service(app.id)['image_digest']}", *app.images()):
        other.service(f'image = "{image}"')
        denied = member.cli(*token, *other.args())
        assert (denied.code, "has no access to image" in denied.err) == (7, True), denied


def test_login_is_not_stored_for_a_base_image_or_a_public_image(nodes, registries, app, tmp_path, monkeypatch):
    member, _ = nodes
    docker_login(tmp_path, registries.private, registries.open)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    app.source("built", base=f"{registries.private}/{app.project}:1")
    for line in ('build = "./src"', f'image = "{registries.open}/{app.project}:1"'):
        app.service(line, "replicas = 0")
        member.cli(*app.args()).good()
    assert logins(member, registries.private) == logins(member, registries.open) == []
