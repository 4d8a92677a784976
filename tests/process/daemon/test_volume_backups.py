"""Volume backup and restore on a real node with Docker."""

import io
import tarfile
from pathlib import Path

import pytest

from orca.backups.volumes import packed_files
from tests.process.daemon.terminal import terminal
from tests.support.daemon import Node, running_node
from tests.support.images import WEB_IMAGE
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.docker]
SERVICE = f"""
[[service]]
name = "ledger"
image = "{WEB_IMAGE}"
command = ["sh", "-c", "echo begun >> /data/log; sleep 100000"]
volumes = ["books:/data"]
backup = {{ before = "date > /data/saved; sync" }}
"""


def test_scheduled_backup_outlives_its_service_and_its_volume_and_restores_without_a_deploy(tmp_path: Path) -> None:
    config = f'[backup]\nevery_hours = 6\ndirectory = "{tmp_path}"'
    with running_node(config=config) as node:
        key = node.file("key", node.cli("backup", "key", "--new").good().out)
        node.cli("deploy", node.file("orca.toml", SERVICE)).good()
        (file,) = until(lambda: list(tmp_path.glob("*+default+books+*.age")), "the volume is saved", timeout_s=60)
        shown = node.cli("backup", "inspect", str(file), "--recovery-key-file", key).good().out
        assert "volume default/books" in shown
        assert "2 files" in shown
        (saved,) = until(lambda: [one for one in node.get("/v1/backups").json()["volumes"] if one["place"]], "known")
        assert saved["place"] == str(file)
        assert "default/books" in node.cli("backup", "ls").good().out

        node.cli("rm", "ledger", "--yes").good()
        until(lambda: not node.get("/v1/allocations").json()["allocations"], "the replica is gone")
        for answer, code in (("", 2), ("y", 0)):
            assert "default/books" in node.cli("volume", "ls").good().out
            with terminal("volume", "rm", "books", environ=node.environ(), columns=400) as user:
                user.wait_for(str(file))
                user.wait_for("[y/N]")
                user.type(f"{answer}\n")
                assert user.ended() == code
        assert "default/books" not in node.cli("volume", "ls").good().out
        assert [one["place"] for one in node.get("/v1/backups").json()["volumes"]] == [str(file)]

        restore = ("backup", "restore", "--recovery-key-file", key, str(file))
        assert "not found" in node.cli(*restore, "boks").err
        node.cli(*restore).good()
        node.cli("deploy", "orca.toml").good()
        assert node.cli("exec", "ledger", "--", "cat", "/data/log").good().out == "begun\nbegun\n"


def test_volume_is_backed_up_while_running_and_restored_once_stopped(node: Node) -> None:
    node.cli("deploy", node.file("orca.toml", SERVICE)).good()
    key = node.file("key", node.cli("backup", "key", "--new").good().out)
    file = str(node.directory / "books.age")
    node.cli("exec", "ledger", "--", "busybox", "ln", "-s", "/etc/hosts", "/data/link").good()
    linked = node.cli("backup", "volume", "books", f"{file}.linked").good()
    assert "link -> /etc/hosts" in linked.err
    assert "link -> /etc/hosts" in node.cli("backup", "inspect", f"{file}.linked", "--recovery-key-file", key).out
    node.cli("exec", "ledger", "--", "busybox", "rm", "/data/link").good()
    failed = node.cli("backup", "volume", "books", file, "--before", "echo no room >&2; exit 3")
    assert "exited with code 3 in ledger.1: no room" in failed.err
    node.cli("backup", "volume", "books", file, "--before", "echo 12.50 > /data/dump").good()
    assert "volume default/books" in node.cli("backup", "inspect", file, "--recovery-key-file", key).good().out

    node.cli("exec", "ledger", "--", "sh", "-c", "rm /data/dump; echo wrong > /data/later").good()
    restore = ("backup", "restore", file, "--recovery-key-file", key)
    assert "volume books is in use by ledger.1" in node.cli(*restore, "--overwrite").err
    node.cli("stop", "ledger").good()
    assert "has files" in node.cli(*restore).err
    node.cli(*restore, "--overwrite").good()
    node.cli("start", "ledger").good()
    assert node.cli("exec", "ledger", "--", "sh", "-c", "ls /data; cat /data/dump").good().out == "dump\nlog\n12.50\n"
    reported = [one["action"] for one in node.get("/v1/audit").json()["records"]]
    assert {"save_volume", "restore_volume"} <= set(reported)


BUSY = """
name: busy
volumes:
  plain: {{}}
  mounted: {{driver_opts: {{type: none, o: bind, device: "{device}"}}}}
services:
  writer:
    image: {image}
    init: true
    command: [sh, /write.sh]
    volumes: ["plain:/plain", "mounted:/mounted", "./write.sh:/write.sh:ro"]
"""
WRITE = """
for volume in plain mounted; do busybox dd if=/dev/urandom of=/$volume/between bs=1M count=8; done
while :; do for file in /plain/a /plain/z /mounted/a /mounted/z; do echo >> $file; done; busybox usleep 500; done
"""


def test_files_that_never_hold_still_are_backed_up_at_one_instant(node: Node, tmp_path: Path) -> None:
    """Only the engine can read the volume with driver options."""
    node.file("write.sh", WRITE)
    node.cli("deploy", node.file("compose.yaml", BUSY.format(device=tmp_path, image=WEB_IMAGE))).good()
    key = node.cli("backup", "key", "--new").good().out.strip()
    until((tmp_path / "z").exists, "the service writes")
    for volume in ("plain", "mounted"):
        file = node.directory / f"{volume}.age"
        node.cli("backup", "volume", f"busy/{volume}", str(file)).good()
        with tarfile.open(fileobj=io.BytesIO(b"".join(packed_files(file, key)))) as tar:
            assert tar.getmember("volume/a").size - tar.getmember("volume/z").size in {0, 1}
    written = (tmp_path / "z").stat().st_size
    until(lambda: (tmp_path / "z").stat().st_size > written, "the service has resumed")


@pytest.fixture
def empty_node():
    """The shared node still has the services and volumes of the tests above."""
    with running_node() as node:
        yield node


def test_file_that_is_mounted_by_itself_is_backed_up_and_restored_as_a_file(empty_node: Node) -> None:
    node = empty_node
    ledger = node.directory / "ledger.txt"
    ledger.write_text("first\n")
    ledger.chmod(0o640)
    service = SERVICE.replace("books:/data", f"{ledger}:/data/log").replace("date > /data/saved; ", "")
    node.cli("deploy", node.file("orca.toml", service)).good()
    until(lambda: ledger.read_text() == "first\nbegun\n", "the service has written")
    key = node.file("key", node.cli("backup", "key", "--new").good().out)
    (volume,) = (f"{one['project']}/{one['name']}" for one in node.get("/v1/volumes").json()["volumes"])
    file = str(node.directory / "ledger.age")
    node.cli("backup", "volume", volume, file).good()
    node.cli("stop", "ledger").good()
    restore = ("backup", "restore", file, "--recovery-key-file", key)

    ledger.write_text("wrong\n")
    assert "--overwrite" in node.cli(*restore).err
    assert ledger.read_text() == "wrong\n"
    node.cli(*restore, "--overwrite").good()
    assert (ledger.read_text(), ledger.stat().st_mode & 0o777) == ("first\nbegun\n", 0o640)

    ledger.unlink()
    node.cli(*restore).good()
    node.cli("start", "ledger").good()
    until(lambda: ledger.read_text() == "first\nbegun\nbegun\n", "the service goes on with its file")
