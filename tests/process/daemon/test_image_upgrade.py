"""Deploys in a cluster where one node runs the last release without image pinning."""

import tempfile
from pathlib import Path

import pytest

from tests.process.daemon.test_image_pinning import BUILD, digest, versions
from tests.process.daemon.test_registry_logins import DockerPeer
from tests.support.hosts.releases import export_commit
from tests.support.image_app import App
from tests.support.images import ensure_image, remove_by_label
from tests.support.loopback_registry import needs_registry, running_registries
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker, needs_registry]
ON_OLD_NODE = ("[service.placement]", 'node = "old"')


@pytest.fixture
def mixed(tmp_path):
    ensure_image()
    release = {"PYTHONSAFEPATH": "1", "PYTHONPATH": str(export_commit("dbbb153"))}
    apps = App(tmp_path / "built"), App(tmp_path / "pulled")
    with tempfile.TemporaryDirectory(prefix="orca-") as one, tempfile.TemporaryDirectory(prefix="orca-") as other:
        old, new = DockerPeer(Path(one), name="old", env=release), DockerPeer(Path(other), name="new")
        try:
            old.start()
            new.peers, new.token = (old.address,), old.make_token()
            new.start()
            yield old, new, *apps
        finally:
            for node in (old, new):
                if node.is_running:
                    node.kill()
            remove_by_label(f"orca.cluster={old.cluster}")
            for app in apps:
                app.clean()


def test_changed_images_roll_out_during_an_upgrade_and_are_pinned_after_it(mixed):
    old, new, built, pulled = mixed
    with running_registries() as registries:
        tag = f"{registries.open}/{pulled.project}:latest"
        for app, lines in ((built, (BUILD,)), (pulled, (f'image = "{tag}"', 'pull = "always"'))):
            for node, version in ((old, "one"), (new, "two")):
                app.source(version)
                app.service(*lines, *ON_OLD_NODE)
                if app is pulled:
                    app.publish(tag)
                output = node.cli(*app.args()).good().err
                assert versions(old, app) == [version]
                assert ("images are not pinned" in output) == (node is new)
                assert ("older release" in output) == (node is old and app is built)
            assert "unchanged" in new.cli(*app.args()).good().err
        containers = until(lambda: len(found := old.started_at()) == 2 and found, "the old containers are gone")
        old.stop()
        old.env = {}
        old.start()
        for app in (built, pulled):
            until(lambda app=app: digest(new, app), "the revision is pinned")
            assert "warning" not in new.cli(*app.args()).good().err
        assert old.started_at() == containers
        assert "has no pinned image" in new.cli("rollback", built.id, "--to", "1", "-d").good().err
