"""The life of a local restic repository on one real node, up to a restore onto a blank one. The steps share state."""

import hashlib
import os
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from tests.support.daemon import running_node
from tests.support.images import WEB_IMAGE, docker, remove_by_label
from tests.support.waiting import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.docker,
    pytest.mark.skipif(not shutil.which("restic") or os.geteuid(), reason="needs restic and root"),
]
SERVICE = f"""
[[service]]
name = "files"
image = "{WEB_IMAGE}"
command = ["sh", "/start.sh"]
port = 8080
health = "/starts"
volumes = ["archive:/data", "./start.sh:/start.sh:ro"]
"""
START = """
[ -e /data/hang ] && sleep 1000
[ -e /data/broken ] && echo "the data is broken" && exit 3
echo start >> /data/starts
exec httpd -f -p 8080 -h /data
"""
MIB = 2**20


def shell(node, script):
    return docker("exec", *node.containers(service="default/files"), "sh", "-ec", script)


def backup(node, *words):
    keyed = ("--recovery-key-file", str(node.directory / "key")) if words[0] == "repository" else ()
    return node.cli("backup", *words, *keyed, timeout_s=200)


def scratch(node, *listing):
    return docker(
        *listing, "-q", "--filter", f"label=orca.cluster={node.cluster}", "--filter", "label=orca.sandbox"
    ).split()


@pytest.fixture(scope="module")
def gate(tmp_path_factory):
    """The node's backup command hangs until this file exists, and then fails."""
    return tmp_path_factory.mktemp("command") / "gate"


@pytest.fixture(scope="module")
def node(gate):
    script = f"touch {gate}.waiting; until [ -e {gate} ]; do sleep 1; done; echo no route >&2; exit 3"
    with running_node(config=f'[backup]\nevery_hours = 6\ncommand = ["sh", "-c", "{script}"]') as running:
        running.file("start.sh", START)
        running.cli("deploy", running.file("orca.toml", SERVICE)).good()
        running.file("key", backup(running, "key", "--new").good().out)
        yield running


@pytest.fixture(scope="module")
def repository(node):
    return node.directory / "repository"


@pytest.fixture(scope="module")
def known():
    """What earlier steps have made: the `first` backup, and the `key` that replaced the one in the file."""
    return SimpleNamespace()


def test_scheduled_backup_is_verified(node, repository, known):
    assert "has no directory" in backup(node, "repository", str(repository)).err
    repository.mkdir()
    shell(node, "busybox dd if=/dev/urandom of=/data/big bs=1M count=32; echo first > /data/version")
    settings = ("--keep", "1", "--keep-daily", "0", "--keep-weekly", "0")
    assert "own disk" in backup(node, "repository", str(repository), *settings).good().out
    until(lambda: node.get("/v1/backups").json()["repository"]["verifications"], "a backup is verified", 200)
    shown = backup(node, "repository", "--every", "0", "--verify-every", "0").good().out
    (made,) = backup(node, "ls", "--json").good().json()["stored"]
    assert made["added_bytes"] > 32 * MIB
    assert "default/files: restored and healthy" in shown
    assert "on the node that has the real data" in shown
    assert shell(node, "cat /data/starts") == "start\n"
    assert not scratch(node, "volume", "ls")
    known.first = made["id"]


def test_options_reach_restic(node, repository):
    assert "local.nonsense is not known" in backup(node, "repository", str(repository), "-o", "local.nonsense=1").err
    assert "needs the repository's URL" in backup(node, "repository", "-o", "local.connections=1").err
    backup(node, "repository", str(repository), "-o", "local.connections=1").good()


def test_hanging_and_failing_command_does_not_stop_the_repository(node, gate):
    until(gate.with_suffix(".waiting").exists, "the command runs", 60)
    assert backup(node, "now", "--json").good().json()["made"]["is_complete"]
    gate.touch()
    until(lambda: "no route" in node.get("/v1/backups").json()["failure"], "the command fails")
    shown = backup(node, "ls").good().out
    assert "sh exited with code 3" in shown
    assert "restored and healthy" in shown
    assert "no route" in node.cli("doctor").out


def test_broken_data_fails_verification(node):
    shell(node, "echo > /data/broken; echo second > /data/version")
    # The chunks at both ends change. They have 1 MiB on average and 8 at most.
    assert backup(node, "now", "--json").good().json()["made"]["added_bytes"] < 17 * MIB
    failed = backup(node, "verify", "files")
    assert failed.code == 1
    assert "the data is broken (exit code 3)" in failed.out


def test_unmounted_repository_is_not_created_again(node, repository):
    away = repository.rename(repository.with_name("away"))
    repository.mkdir()
    assert "is its disk mounted?" in backup(node, "now").err
    assert "is its disk mounted?" in backup(node, "repository", str(repository)).err
    assert "cannot open the repository" in node.cli("doctor").out
    repository.rmdir()
    away.rename(repository)


def test_retention_keeps_the_verified_backup_across_a_new_key(node, known):
    known.key = backup(node, "key", "--new").good().out.strip()
    shell(node, "echo > /data/hang")
    latest = backup(node, "now", "--json").good().json()["made"]["id"]
    assert [one["id"] for one in backup(node, "ls", "archive", "--json").json()["backups"]] == [latest, known.first]
    until(lambda: '"rule":"backup-overdue"' in node.get("/v1/alerts").text, "the failed verification alerts", 120)


def test_killed_verification_is_cleaned_up(node):
    with ThreadPoolExecutor() as pool:
        verifying = pool.submit(backup, node, "verify")
        (trial,) = until(lambda: scratch(node, "ps"), "the trial runs", 120)
        network = docker("inspect", "--format", "{{.HostConfig.NetworkMode}}", trial)
        node.kill()
    assert verifying.result().code
    assert network == "none\n"
    node.start()
    until(lambda: not scratch(node, "ps", "-a") and not scratch(node, "volume", "ls"), "the trial is removed")


def test_restored_volume_keeps_its_backup_when_it_is_replaced(node, known):
    node.cli("stop", "files").good()
    assert "would be lost" in backup(node, "restore", "--volume", "archive").err
    backup(node, "restore", "--volume", "archive", "--at", known.first, "--overwrite").good()
    good = backup(node, "now", "--json").good().json()["made"]
    (volume,) = docker("volume", "ls", "-q", "--filter", f"label=orca.cluster={node.cluster}").split()
    docker("volume", "rm", volume)
    docker("volume", "create", "--label", f"orca.cluster={node.cluster}", volume)
    done = backup(node, "now", "--json")
    assert done.code == 1
    assert "another one has taken its place" in done.json()["repository"]["failure"]
    assert done.json()["made"]["parts"] == good["parts"]


def test_interrupted_restore_onto_a_blank_node_continues(node, repository, known):
    def progress():
        return node.get("/v1/backups/repository").json()["repository"]["restore"]

    node.stop()
    remove_by_label(f"orca.cluster={node.cluster}")
    shutil.rmtree(node.data)
    node.options += ("--restore", str(repository), "--recovery-key-file", str(node.directory / "key"))
    assert f"--at {known.first}" in node.run_up().err
    node.file("key", known.key)
    options = node.options
    node.options = (*options, "--option", "local.nonsense=1")
    assert "local.nonsense is not known" in node.run_up().err
    node.options = options
    options, node.options = node.options, (*node.options, "--restore-only")
    node.run_up().good()
    node.options, away = options, repository.rename(repository.with_name("away"))
    node.start()
    until(lambda: progress()["is_retrying"], "the first attempt fails")
    assert node.cli("start", "files").code
    assert not node.containers()
    node.kill()
    away.rename(repository)
    node.start()
    until(lambda: progress() is None, "the restore ends", 120)
    node.cli("start", "files").good()
    assert shell(node, "cat /data/version /data/starts") == "first\nstart\nstart\n"


def test_documented_password_opens_a_sound_repository(repository, known):
    env = {
        "PATH": os.environ["PATH"],
        "RESTIC_PASSWORD": hashlib.sha256(f"orca-restic:{known.key}".encode()).hexdigest(),
    }
    subprocess.run(["restic", "-q", "-r", repository, "--no-cache", "--no-lock", "check"], env=env, check=True)
