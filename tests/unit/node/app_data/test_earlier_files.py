"""A snapshot and a backup of the same tree give the same files and the same listings."""

import os
import subprocess
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from node.app_data.earlier_files.backups import select_members
from node.app_data.earlier_files.location import Location, locate
from node.app_data.earlier_files.members import listing_of, stream_of
from node.app_data.earlier_files.snapshots import SnapshotFiles
from node.app_data.history.rpc import FoundSnapshot, HistoryReply
from node.app_data.pool.history_record import History
from orca.commands.copy.earlier import Versions, version_at
from orca.errors import InvalidRequestError, NotAvailableError, NotFoundError
from orca.model.failover.reports import SnapshotId
from orca.model.replicas.paths import ReplicaPathKind
from orca.model.restores.earlier_files import FileQuery, Version
from orca.model.spec.service import MountSpec
from tests.support.consensus.desired_state import Cluster, make_spec

GROUP = SimpleNamespace(id="g")
SNAPSHOT = SnapshotId(1, 1)
LONG_NAME = "n" * 150


def at(path):
    return Location("shop/volume", tuple(filter(None, path.split("/"))))


class Snapshot:
    def __init__(self, directory):
        async def ask(_query):
            found = FoundSnapshot(snapshot=SNAPSHOT, at_ms=1, entries=())
            return HistoryReply(history=History().with_entry(SNAPSHOT, 1), found=found)

        self.files = SnapshotFiles(ask, lambda *_: directory)

    def read(self, path, *, is_raw=False):
        return self.files.read(GROUP, at(path), "snapshot-1-1", is_raw=is_raw)

    async def listing(self, path):
        return await self.files.listing(GROUP, at(path), "snapshot-1-1")


class Backup:
    def __init__(self, directory):
        self.tar = subprocess.check_output(["tar", "--format=pax", "--sort=name", "-c", "volume"], cwd=directory)

    def members(self, path, *, keeps_links):
        return select_members(lambda: iter([self.tar]), at(path), keeps_links=keeps_links)

    def read(self, path, *, is_raw=False):
        return stream_of(self.members(path, keeps_links=True), is_raw=is_raw)

    async def listing(self, path):
        return listing_of(member for member, _ in self.members(path, keeps_links=False))


@pytest.fixture
def stored(tmp_path):
    volume = tmp_path / "stored/volume"
    (volume / "docs/deep").mkdir(parents=True)
    (volume / "a-first").write_text("shared")
    (volume / "docs-other").write_text("not below docs")
    (volume / "docs/deep" / LONG_NAME).write_text("deep")
    (volume / "docs" / os.fsdecode(b"caf\xe9")).write_text("latin")
    (volume / "docs/one").hardlink_to(volume / "a-first")
    (volume / "docs/two").hardlink_to(volume / "a-first")
    (volume / "docs/twin").hardlink_to(volume / "docs/deep" / LONG_NAME)
    (volume / "docs/outside").symlink_to(tmp_path)
    (tmp_path / "host-file").write_text("secret")
    return volume.parent


@pytest.fixture(params=[Snapshot, Backup])
def source(request, stored):
    return request.param(stored)


async def copied(source, path, directory):
    async with source.read(path) as chunks:
        tar = b"".join([chunk async for chunk in chunks])
    await trio.Path(directory).mkdir()
    await trio.run_process(["tar", "-x"], stdin=tar, cwd=directory)
    return directory


@pytest.mark.parametrize("path", ["", "docs", "docs/two", f"docs/deep/{LONG_NAME}", "docs/outside"])
async def test_copy_equals_the_original_also_if_its_hard_links_lead_outside(source, stored, tmp_path, path):
    original = stored / "volume" / path
    copy = await copied(source, path, tmp_path / "copy")
    assert [one.name for one in copy.iterdir()] == [original.name]
    await trio.run_process(["diff", "-r", "--no-dereference", original, copy / original.name])


async def test_raw_download_has_the_content_of_a_file_and_follows_no_link(source):
    async with source.read("docs/two", is_raw=True) as chunks:
        assert b"".join([chunk async for chunk in chunks]) == b"shared"
    for path in ("docs", "docs/outside", "docs/outside/host-file"):
        with pytest.raises(InvalidRequestError):
            async with source.read(path, is_raw=True):
                pass


async def test_listing_has_only_the_direct_children_with_their_sizes(source):
    listing = await source.listing("docs")
    assert listing.entry.kind is ReplicaPathKind.DIRECTORY
    sizes = {child.name: child.size_bytes for child in listing.children}
    assert sizes == {"caf\ufffd": 5, "deep": 0, "one": 6, "outside": 0, "twin": 4, "two": 6}


@pytest.mark.parametrize("path", ["doc", "docs/none", "a-first/below"])
async def test_missing_path_is_reported_before_the_first_byte(source, path):
    assert (await source.listing(path)).entry.kind is ReplicaPathKind.MISSING
    with pytest.raises(NotFoundError):
        async with source.read(path):
            pytest.fail("there is no archive")


async def test_symbolic_link_is_never_followed(source, tmp_path):
    with pytest.raises(InvalidRequestError, match="symbolic link"):
        await copied(source, "docs/outside/host-file", tmp_path / "copy")
    with pytest.raises(InvalidRequestError, match="symbolic link"):
        await source.listing("docs/outside/host-file")


async def test_backup_that_ends_early_gives_no_partial_copy(stored, tmp_path):
    backup = Backup(stored)
    backup.tar = backup.tar[: backup.tar.index(b"volume/docs/two") // 512 * 512]
    with pytest.raises(NotAvailableError, match="incomplete"):
        await copied(backup, "docs", tmp_path / "copy")


async def test_backup_of_a_file_that_is_mounted_by_itself_is_that_file(tmp_path):
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume/orca-mounted-file").write_text("rows")
    copy = await copied(Backup(tmp_path), "", tmp_path / "copy")
    assert (copy / "volume").read_text() == "rows"


async def test_snapshot_from_before_the_volume_is_no_version_of_it(stored):
    files = Snapshot(stored).files
    assert await files.versions(GROUP, Location("shop/later", ("a-first",))) == ()
    (version,) = await files.versions(GROUP, at("a-first"))
    assert version.entry.size_bytes == len("shared")


def test_path_of_a_service_is_in_its_innermost_volume_and_others_below_it_are_named():
    cluster = Cluster()
    mounts = (MountSpec(target="/app", source="code"), MountSpec(target="/app/media", source="media"))
    cluster.put(make_spec(mounts=mounts))

    def find(name, path):
        return locate(cluster.state, "default", FileQuery(name=name, path=path))

    assert find("web", "/app/media/a/b") == Location("default/media", ("a", "b"))
    assert find("web", "/app/media2") == Location("default/code", ("media2",))
    assert find("web", "/app") == Location("default/code", (), ("/app/media",))
    assert find("removed", "//a") == Location("default/removed", ("a",))
    with pytest.raises(NotFoundError, match="in no volume"):
        find("web", "/etc")
    with pytest.raises(InvalidRequestError):
        find("media", "/../code")


def test_time_selects_the_latest_data_before_it_and_a_snapshot_if_that_has_the_same():
    late = Version(id="late", at_ms=900, until_ms=900)
    backup = Version(id="backup", at_ms=500, until_ms=500, backup="b1")
    early = Version(id="early", at_ms=100, until_ms=200)
    select = partial(version_at, Versions("shop/media", [late, backup, early], (), []))
    assert [select(at).id for at in (900, 899, 499, "b1")] == ["late", "backup", "early", "backup"]
    with pytest.raises(NotFoundError, match="from before"):
        select(99)

    idle = Version(id="idle", at_ms=100, until_ms=800)
    assert version_at(Versions("shop/media", [late, backup, idle], (), []), 600) == idle
