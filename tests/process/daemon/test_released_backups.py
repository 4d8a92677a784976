"""Backups that each earlier release writes restore onto a blank node of this one."""

import contextlib
import shutil
from functools import partial

import pytest

from tests.process.daemon.test_project_limits import released_cli
from tests.support.daemon import running_node
from tests.support.hosts.releases import (
    LAST_RELEASE,
    RELEASE_0_1,
    RELEASE_0_2,
    RELEASE_0_3,
    RELEASE_0_4,
    RELEASE_0_5,
    RELEASE_0_6,
    export_commit,
)
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker]
SERVICE = f"""
name: shop
services:
  files:
    image: {WEB_IMAGE}
    pull_policy: never
    command: sleep 9999
    restart: always
    stop_grace_period: 0s
    volumes: ["archive:/data"]
    secrets: [word]
volumes:
  archive: {{}}
secrets:
  word: {{file: ./word.txt}}
"""


def shell(node, script):
    node.wait_ready("shop/files")
    return docker("exec", *node.containers(service="shop/files"), "sh", "-ec", script)


@contextlib.contextmanager
def released_node(commit, key_file):
    """Yield a node of `commit` with a secret, data in a volume, and a recovery key. Its volume goes with it."""
    ensure_image()
    with running_node(env={"PYTHONSAFEPATH": "1", "PYTHONPATH": str(export_commit(commit))}) as node:
        node.cli = partial(released_cli, node)
        node.file("word.txt", "secret\n")
        node.cli("deploy", node.file("compose.yaml", SERVICE)).good()
        shell(node, "echo saved >/data/note")
        key_file.write_text(node.cli("backup", "key", "--new").good().out)
        yield node


def check_restored(node):
    assert shell(node, "cat /data/note /run/secrets/word") == "saved\nsecret\n"


def test_backup_files_of_0_1_0_restore(tmp_path):
    key, state, volume = tmp_path / "key", str(tmp_path / "state.age"), str(tmp_path / "volume.age")
    with released_node(RELEASE_0_1, key) as old:
        old.cli("stop", "shop/files").good()
        old.cli("backup", "volume", "shop/archive", volume).good()
        old.cli("start", "shop/files").good()
        old.cli("backup", "create", state).good()

    with running_node("--restore", state, "--recovery-key-file", str(key)) as node:
        name = node.get("/v1/node").json()["facts"]["name"]
        node.cli("backup", "restore", volume, "--on", name, "--recovery-key-file", str(key)).good()
        check_restored(node)


@pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")
@pytest.mark.parametrize("commit", [RELEASE_0_2, RELEASE_0_3, RELEASE_0_4, RELEASE_0_5, RELEASE_0_6, LAST_RELEASE])
def test_repository_restores(commit, tmp_path):
    key, repository = tmp_path / "key", tmp_path / "repository"
    repository.mkdir()
    with released_node(commit, key) as old:
        schedule = ("--every", "0", "--verify-every", "0")
        old.cli("backup", "repository", str(repository), *schedule, "--recovery-key-file", str(key)).good()
        old.cli("backup", "now").good()

    with running_node("--restore", str(repository), "--recovery-key-file", str(key)) as node:
        until(lambda: node.get("/v1/backups/repository").json()["repository"]["restore"] is None, "the restore ends")
        check_restored(node)
