"""`orca restore` of one volume and of a named backup, on one real node with restic. The steps share state."""

import os
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.daemon import running_node
from tests.support.images import WEB_IMAGE, docker, ensure_image
from tests.support.waiting import until

pytestmark = [
    pytest.mark.docker,
    pytest.mark.long,
    pytest.mark.skipif(not shutil.which("restic") or os.geteuid(), reason="needs restic and root"),
]
COMPOSE = f"""
name: shop
volumes: {{db: {{}}, media: {{}}}}
services:
  web:
    image: {WEB_IMAGE}
    command: [sleep, "1000"]
    stop_signal: SIGKILL
    volumes: ["db:/db", "media:/media"]
"""
LEDGER = f"""
name: ledger
services:
  web:
    image: {WEB_IMAGE}
    command: [sleep, "1000"]
    stop_signal: SIGKILL
    volumes: ["{{path}}:/app.db"]
"""


def shell(node, script):
    return docker("exec", *node.containers(service="shop/web"), "sh", "-ec", script)


def write(node, text):
    shell(node, f"echo {text} > /db/file; echo {text} > /media/file")


def contents(node):
    return shell(node, "cat /db/file /media/file").split()


def restore(node, *words):
    return node.cli("restore", *words, "--yes", timeout_s=200)


def back_up(node):
    return node.cli("backup", "now", "--json", timeout_s=200).good().json()["made"]["id"]


@pytest.fixture(scope="module")
def node():
    ensure_image()
    with running_node() as running:
        running.cli("deploy", running.file("compose.yaml", COMPOSE)).good()
        yield running


@pytest.fixture(scope="module")
def first(node):
    """The ID of the first of two backups. Before there is a repository, a restore says what to turn on."""
    write(node, "first")
    until(lambda: "history: true" in restore(node, "shop/media", "--at", "1s").err, "the volumes are recorded")
    key = node.file("key", node.cli("backup", "key", "--new").good().out)
    (repository := node.directory / "repository").mkdir()
    settings = ("--recovery-key-file", str(key), "--every", "0", "--verify-every", "0")
    node.cli("backup", "repository", str(repository), *settings, timeout_s=200).good()
    made = back_up(node)
    write(node, "second")
    back_up(node)
    return made


def test_deleted_file_is_listed_and_copied_from_backups_while_the_service_runs(node, first, tmp_path):
    shell(node, "mkdir /media/old; echo kept > /media/old/a; ln /media/old/a /media/z; ln -s a /media/old/link")
    kept = back_up(node)
    shell(node, "rm -r /media/old /media/z")
    back_up(node)
    containers = node.containers(service="shop/web")

    versions = node.cli("restore", "--list", "web:/media/z").good().out
    assert "missing" in versions
    assert kept in versions
    assert "it last existed at" in versions
    assert "link -> a" in node.cli("restore", "--list", "shop/media:/old", "--at", kept).good().out

    node.cli("cp", "--last", "web:/media/z", str(tmp_path)).good()
    node.cli("cp", "--last", "shop/media:/old", str(tmp_path)).good()
    node.cli("cp", "--at", first, "web:/db", str(tmp_path)).good()
    assert (tmp_path / "z").read_text() == (tmp_path / "old/link").read_text() == "kept\n"
    assert (tmp_path / "db/file").read_text() == "first\n"

    assert "is not in backup" in node.cli("cp", "--at", first, "web:/media/z", str(tmp_path)).err
    assert "no snapshot or backup of shop/media has" in node.cli("cp", "--last", "web:/media/no", str(tmp_path)).err
    assert "its volumes are at: /db, /media" in node.cli("cp", "--last", "web:/etc/hosts", str(tmp_path)).err
    assert node.containers(service="shop/web") == containers


def test_part_of_another_volume_cannot_be_read_through_its_id(node, first):
    target = "/v1/projects/shop/earlier-files"
    version = node.get(f"{target}/backups?name=db&path=/").json()["versions"][0]["id"]
    assert node.get(f"{target}?name=db&path=/file&version={version}").status == 200
    assert node.get(f"/v1/projects/other/earlier-files?name=db&path=/file&version={version}").status == 503


def test_project_returns_to_a_named_backup_and_back(node, first):
    write(node, "live")
    assert node.cli("restore", "shop", "--at", first).code, "it needs a confirmation"
    assert "has no backup" in restore(node, "shop", "--at", "0123456789ab").err
    restore(node, "shop", "--at", first).good()
    assert contents(node) == ["first", "first"]
    restore(node, "shop", "--undo").good()
    assert contents(node) == ["live", "live"]


def test_one_volume_returns_to_a_time_or_a_named_backup_and_back(node, first):
    listed = node.cli("backup", "ls", "shop/media", "--json").good().json()["backups"]
    write(node, "live")
    assert "stays as it is" in restore(node, "shop/media", "--at", str(listed[0]["until_ms"])).good().out
    assert contents(node) == ["live", "second"]
    restore(node, "shop/db", "--at", first).good()
    assert contents(node) == ["first", "second"]
    restore(node, "shop/media", "--undo").good()
    assert contents(node) == ["first", "live"]


def test_restore_of_an_emptied_volume_can_be_undone(node, first):
    shell(node, "rm /media/file")
    restore(node, "shop/media", "--at", first).good()
    assert shell(node, "cat /media/file") == "first\n"
    restore(node, "shop", "--undo").good()
    assert shell(node, "ls /media") == ""


@pytest.mark.usefixtures("first")
def test_sqlite_file_that_is_mounted_by_itself_is_backed_up_with_its_log_and_restored_without_a_later_one(
    node, tmp_path
):
    mounted = node.directory / "app.db"
    with closing(sqlite3.connect(tmp_path / "app.db", isolation_level=None)) as database:
        database.executescript(
            "pragma journal_mode = wal; create table rows (text); insert into rows values ('logged')"
        )
        shutil.copy(tmp_path / "app.db", mounted)
        node.cli("deploy", node.file("ledger.yaml", LEDGER.format(path=mounted))).good()
        (container,) = node.containers(service="ledger/web")
        docker("cp", str(tmp_path / "app.db-wal"), f"{container}:/app.db-wal")
    until(lambda: "ledger/" in node.cli("volume", "ls").out, "the file is recorded")
    made = back_up(node)

    restore(node, "ledger", "--at", made).good()

    (container,) = node.containers(service="ledger/web")
    assert docker("exec", container, "sh", "-c", "ls /app.db*").split() == ["/app.db", "/app.db-wal.before-restore"]
    with closing(sqlite3.connect(mounted)) as restored:
        assert restored.execute("select * from rows").fetchall() == [("logged",)]

    # This command leaves the stopped container in place.
    docker("exec", container, "sh", "-c", "echo later >/app.db-wal")
    node.cli("stop", "ledger/web").good()
    mounted.unlink()
    volumes = node.cli("volume", "ls", "--json").good().json()["volumes"]
    (volume,) = (f"ledger/{entry['name']}" for entry in volumes if entry["project"] == "ledger")
    node.cli("backup", "restore", "--volume", volume, "--overwrite", "--yes", timeout_s=200).good()
    node.cli("start", "ledger/web").good()

    assert docker("exec", container, "sh", "-c", "ls /app.db*").split() == ["/app.db", "/app.db-wal.before-restore"]
    assert docker("exec", container, "cat", "/app.db-wal.before-restore").strip() == "later"
    node.cli("down", "ledger", "--yes").good()


@pytest.mark.usefixtures("first")
def test_volume_that_was_replaced_is_put_back_when_the_next_cannot_be_read(node):
    write(node, "damaged")
    shell(node, "busybox dd if=/dev/urandom of=/media/big bs=1M count=2")
    damaged = back_up(node)
    shell(node, "rm /media/big")
    write(node, "live")
    max((node.directory / "repository/data").glob("*/*"), key=lambda pack: pack.stat().st_size).unlink()
    volumes = docker("volume", "ls", "-q", "--filter", f"label=orca.cluster={node.cluster}").split()
    # The name ends with the cluster's ID if another test's cluster has a volume of the same name on this engine.
    (database,) = (name for name in volumes if name.removesuffix(f"-{node.cluster}").endswith("db"))
    file = Path(docker("volume", "inspect", "--format", "{{.Mountpoint}}", database).strip(), "file")

    restore(node, "shop", "--at", damaged, "--detach").good()
    until(lambda: file.exists() and file.read_text() == "damaged\n", "the first volume is replaced", 120)
    assert not node.containers(service="shop/web")
    restore(node, "shop", "--cancel").good()

    until(lambda: node.containers(service="shop/web"), "the service runs again")
    assert contents(node) == ["live", "live"]
