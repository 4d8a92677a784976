"""The driver against Debian's restic and a current one."""

import os
import random
import shutil
import subprocess
from pathlib import Path

import pytest
import trio

from consensus.state.records.backup_repository import RepositorySettings
from node.app_data.backups.repository.catalog import Manifest, Origin, Part, backup_tags, part_tags
from node.app_data.backups.repository.restic import Restic
from node.app_data.backups.repository.retention import expired
from orca.backups.recovery_key import make_recovery_key, repository_access
from orca.errors import ForbiddenError, NodeUnreachableError, NotAvailableError, NotFoundError
from tests.support.loopback_sshd import SSHD
from tests.support.ports import free_port
from tests.support.s3_server import CREDENTIALS, rejecting_s3
from tests.support.waiting import until

CURRENT = Path("/usr/local/lib/orca-tests/restic")
KEY = make_recovery_key()[0]
pytestmark = pytest.mark.skipif(
    not (shutil.which("restic") and CURRENT.exists()), reason="needs the two restics of .ci/run"
)


async def store(restic, name, content, error=None):
    async def produce(send):
        await send(content)
        if error:
            raise error

    return (await restic.store(part_tags(Origin(id=name, cluster="c", since_ms=1, at_ms=2), "shop/data"), produce))[1]


@pytest.fixture
def sftp(tmp_path):
    """The URL and credentials of a directory on a real SSH server."""
    key, port, log = tmp_path / "key", free_port(), tmp_path / "log"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    (tmp_path / "conf").write_text(
        f"ListenAddress 127.0.0.1:{port}\nHostKey {key}\nAuthorizedKeysFile {key}.pub\nStrictModes no\nPidFile none\n"
        "KexAlgorithms curve25519-sha256\nSubsystem sftp internal-sftp\n"
    )
    if os.geteuid() == 0:
        Path("/run/sshd").mkdir(exist_ok=True)
    log.touch()
    with subprocess.Popen([SSHD, "-D", "-f", tmp_path / "conf", "-E", log]) as server:
        try:
            until(lambda: "Server listening" in log.read_text(), "sshd listens")
            hosts = f"[127.0.0.1]:{port} {(tmp_path / 'key.pub').read_text()}"
            yield (
                f"sftp://127.0.0.1:{port}/{tmp_path}/repo",
                {"ORCA_SFTP_KEY": key.read_text(), "ORCA_SFTP_KNOWN_HOSTS": hosts},
            )
        finally:
            server.kill()


def abandon_lock(access, directory):
    """Kill a restic that holds a lock."""
    env = {"RESTIC_REPOSITORY": str(directory), "RESTIC_PASSWORD": access.password, "PATH": os.environ["PATH"]}
    before = set((directory / "locks").iterdir())
    with subprocess.Popen(["restic", "-q", "--no-cache", "backup", "--stdin"], stdin=subprocess.PIPE, env=env) as other:
        until(lambda: any(len(one.name) == 64 for one in set((directory / "locks").iterdir()) - before), "it locks")
        other.kill()
        other.wait()


@pytest.mark.skipif(not Path(SSHD).exists(), reason="needs sshd")
async def test_current_restic_over_sftp_stores_only_whole_streams_and_survives_a_stale_lock(
    sftp, tmp_path, monkeypatch
):
    monkeypatch.setenv("PATH", f"{CURRENT.parent}:{os.environ['PATH']}")
    url, credentials = sftp
    restic, content, read = Restic(repository_access(url, KEY, credentials), None), random.randbytes(2**20), []
    with pytest.raises(NotFoundError):
        await restic.catalog()
    await restic.create()
    with pytest.raises(ForbiddenError):
        await Restic(repository_access(url, make_recovery_key()[0], credentials), None).catalog()

    assert await store(restic, "whole", content) >= len(content)
    with pytest.raises(NodeUnreachableError):
        await store(restic, "cut", content, NodeUnreachableError("gone"))

    snapshots = (await restic.catalog()).snapshots
    assert list(snapshots) == ["whole"]

    async def collect(piece):
        read.append(piece)

    await restic.read(snapshots["whole"], collect)
    assert b"".join(read) == content
    await trio.to_thread.run_sync(abandon_lock, restic.access, tmp_path / "repo")
    await restic.delete([snapshots["whole"]])
    assert not await trio.to_thread.run_sync(os.listdir, tmp_path / "repo/snapshots")


@pytest.mark.parametrize("directory", [CURRENT.parent, "/usr/bin"], ids=["current", "debian"])
@pytest.mark.parametrize(
    ("code", "kind", "expected"),
    [
        ("NoSuchBucket", NotFoundError, "there is no repository"),
        ("InvalidAccessKeyId", NotAvailableError, "rejected the credentials"),
        ("SignatureDoesNotMatch", NotAvailableError, "rejected the credentials"),
        ("ExpiredToken", NotAvailableError, "rejected the credentials"),
    ],
)
async def test_missing_bucket_or_wrong_key_is_reported_and_not_retried(monkeypatch, directory, code, kind, expected):
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")
    with rejecting_s3(code) as url, pytest.raises(kind, match=expected):
        await Restic(repository_access(url, KEY, CREDENTIALS), None).catalog()


async def test_unreachable_s3_is_an_error_that_hides_the_credentials():
    credentials = {"AWS_ACCESS_KEY_ID": "the-key-id", "AWS_SECRET_ACCESS_KEY": "the-secret"}
    restic = Restic(repository_access(f"s3:http://127.0.0.1:{free_port()}/bucket", KEY, credentials), None)
    with pytest.raises(NotAvailableError) as raised:
        await restic.check_open(0.5)
    assert "the-secret" not in raised.value.message + repr(restic.access)


@pytest.fixture(params=[CURRENT.parent, "/usr/bin"], ids=["current", "debian"])
def local(request, tmp_path, monkeypatch):
    """Each restic, without a cache as on a new runner, and a directory to store."""
    monkeypatch.setenv("PATH", f"{request.param}:{os.environ['PATH']}")
    (tmp_path / "state").mkdir()
    (tmp_path / "state/file").write_text("state")
    return Restic(repository_access(str(tmp_path / "repo"), KEY, {}), None)


async def test_unreadable_snapshot_stops_retention_and_the_choice_of_the_latest_backup(local, tmp_path):
    await local.create()
    await store(local, "part", b"the only copy")
    part = Part(id="part", kind="volume", name="shop/data", at_ms=2, until_ms=3, files=1)
    verified = Manifest(id="old", cluster="c", since_ms=1, at_ms=2, recipient="x", is_complete=True, parts=(part,))
    latest = Manifest(id="new", cluster="c", since_ms=1, at_ms=9, recipient="x", is_complete=True)
    for backup in (verified, latest):
        await local.store_directory(backup_tags(backup), tmp_path / "state")
    snapshot = (await local.catalog()).snapshots["old"]
    path = tmp_path / "repo/snapshots" / snapshot
    path.chmod(0o600)
    path.write_bytes(path.read_bytes()[:100])

    catalog = await local.catalog()
    assert expired(catalog, latest, RepositorySettings(url=""), "old") == []
    assert catalog.unread == (snapshot,)
    assert catalog.select("new") == latest
    for at in ("", "2030-01-01", "old"):
        with pytest.raises(NotAvailableError, match=snapshot):
            catalog.select(at)
    with pytest.raises(NotAvailableError, match=snapshot[:8]):
        await local.delete([snapshot], prunes=False)


@pytest.mark.skipif(not shutil.which("setpriv"), reason="needs setpriv")
async def test_directory_with_an_unreadable_file_leaves_no_snapshot(local, tmp_path, monkeypatch):
    if os.geteuid() == 0:  # root could read the file
        wrapper = tmp_path / "restic"
        drop = "setpriv --bounding-set=-dac_override,-dac_read_search"
        wrapper.write_text(f'#!/bin/sh\nexec {drop} {shutil.which("restic")} "$@"\n')
        wrapper.chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    (tmp_path / "state/unreadable").write_text("WAL")
    (tmp_path / "state/unreadable").chmod(0)
    await local.create()

    with pytest.raises(NotAvailableError, match="unreadable"):
        await local.store_directory(["tag"], tmp_path / "state")
    assert not list((tmp_path / "repo/snapshots").iterdir())
