"""The space of pools and the budgets of previews on real btrfs, without a cluster."""

import errno
import os
import shutil
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.previews import PreviewRecord
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.pool import preview_budgets
from node.app_data.pool.file_system import PoolLocation
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.preview_budgets import PreviewBudgets
from node.app_data.pool.set_aside import SetAsideArea
from node.app_data.pool.space import MIB
from node.app_data.space_usage import largest_volumes
from node.core.clock.real_clock import SystemIds
from orca.model.failover.reports import NO_SNAPSHOT
from orca.model.failover.settings import FailoverSpec
from tests.system.test_failover_pool import directory, run

__all__ = ["directory"]
pytestmark = pytest.mark.medium

GIB = 1024 * MIB


@pytest.fixture
def disk(directory):
    """A host's disk of 12 GiB. Its image is sparse, and a preallocated file takes no space in it."""
    run("mkfs.ext4", "-q", "-m", "0", "-E", "lazy_journal_init=1", directory / "disk.img", "12G")
    (directory / "disk").mkdir()
    run("mount", "-o", "loop,noinit_itable", directory / "disk.img", directory / "disk")
    return directory / "disk"


def reserve(file, size):
    with file.open("ab") as opened:
        os.posix_fallocate(opened.fileno(), opened.tell(), size)


def fill(file):
    """Reserve space as fast as possible until that fails. Return the last error's number."""
    for step in (256 * MIB, 16 * MIB, MIB):
        try:
            while True:
                reserve(file, step)
        except OSError as error:
            number = error.errno
    return number


def write(file, size):
    with file.open("wb") as opened:
        opened.write(b"x" * size)
        opened.flush()
        os.fsync(opened.fileno())


class Host:
    """A pool with the project `shop`, which has 32 MiB of data, and its preview `pr`."""

    async def open(self, disk, budget_bytes, *, has_quotas=True):
        self.pool = await PoolLocation(disk / "pool", "", 0).open()
        await self.pool.maintain()
        if not has_quotas:
            self.pool.quotas = None
        self.stores = {project: await self._create(project) for project in ("shop", "pr")}
        await self.stores["shop"].make_live(NO_SNAPSHOT)
        self.shop, self.preview = self.stores["shop"].live / "files", self.stores["pr"].live / "files"
        self.shop.mkdir()
        write(self.shop / "data", 32 * MIB)
        run("btrfs", "subvolume", "snapshot", self.shop.parent, self.preview.parent)

        self.state, self.writers = ClusterState(), ["replica"]
        self.state.project_copies["pr"] = PreviewRecord(source="shop", has_data=True, budget_bytes=budget_bytes)
        self.restart()
        assert (self.budgets.may_start("shop"), self.budgets.may_start("pr")) == (True, False)
        await self.budgets.enforce()
        assert self.budgets.may_start("pr")
        return self

    def restart(self):
        self.budgets = PreviewBudgets(self.pool, self.stores, lambda: self.state, lambda _: self.writers)

    async def set_budget(self, budget_bytes):
        self.state.project_copies["pr"] = replace(self.state.project_copies["pr"], budget_bytes=budget_bytes)
        await self.budgets.enforce()

    async def _create(self, project):
        volumes = (VolumeRef(id=f"{project}/files"),)
        group = FailoverGroup(
            id=project, project=project, settings=FailoverSpec(), members=("a",), owner="a", volumes=volumes
        )
        record = MemberRecord(node="a", group=group, has_live=True)
        store = MemberStore(self.pool, SetAsideArea(self.pool.root, SystemIds()), record)
        await store.create()
        return store


needs_quotas = pytest.mark.skipif(
    tuple(map(int, os.uname().release.split(".")[:2])) < (6, 7), reason="simple quotas need Linux 6.7"
)


async def test_large_file_can_be_reserved_and_the_host_gets_unused_space_back(disk):
    location = PoolLocation(disk / "pool", "", 0)
    predicted = location.free_bytes()
    pool = await location.open()
    await pool.maintain()
    assert pool.space.free == pytest.approx(predicted, rel=0.05)
    reserve(pool.root / "download", 3 * GIB)
    (pool.root / "kept").write_text("data")
    image = (disk / "pool/pool.img").stat()
    assert image.st_blocks * 512 >= image.st_size

    (pool.root / "download").unlink()
    run("sync", "--file-system", pool.root)
    await pool.maintain()
    fill(disk / "filler")
    before = pool.space
    await pool.maintain()
    assert shutil.disk_usage(disk).free == pytest.approx(before.size - pool.space.size, abs=16 * MIB)
    assert pool.space.size < before.size - 256 * MIB

    write(pool.root / "later", 8 * MIB)
    run("umount", pool.root)
    run("btrfs", "check", disk / "pool/pool.img")
    assert ((await location.open()).root / "kept").read_text() == "data"


@needs_quotas
async def test_preview_runs_out_at_its_budget_and_can_go_on_with_more_or_after_deleting(disk, monkeypatch):
    monkeypatch.setattr(preview_budgets, "MEASURE_S", 0)
    monkeypatch.setattr(preview_budgets, "PAUSE_PER_WALK", 0)
    host = await Host().open(disk, 64 * MIB)
    assert fill(host.preview / "big") == errno.EDQUOT
    assert 56 * MIB < (host.preview / "big").stat().st_size <= 64 * MIB
    write(host.shop / "upload", 8 * MIB)
    run("btrfs", "subvolume", "snapshot", "-r", host.preview.parent, host.pool.root / "history")

    host.restart()
    await host.budgets.enforce()
    assert ("--budget" in host.budgets.warnings["pr"], host.budgets.stopped) == (True, set())
    with pytest.raises(OSError, match="quota"):
        write(host.preview / "more", 16 * MIB)
    shared = SimpleNamespace(stores=host.stores, transfers=SimpleNamespace(state=host.state))
    text, _ = await largest_volumes(shared, only_pooled=True)
    assert text.startswith("largest volumes: pr/files 9")
    assert text.endswith("(in a preview of shop), shop/files 40 MiB")

    await host.set_budget(128 * MIB)
    write(host.preview / "more", 32 * MIB)
    assert host.budgets.warnings == {}

    (host.preview / "big").unlink()
    await host.stores["pr"].sync()
    await host.budgets.enforce()
    reserve(host.preview / "again", 80 * MIB)


@needs_quotas
async def test_preview_with_a_budget_beyond_the_disk_leaves_room_for_production(disk):
    host = await Host().open(disk, 1000 * GIB)
    for _ in range(8):
        assert fill(host.preview / "big") == errno.EDQUOT
        reserve(host.shop / "upload", 300 * MIB)
        (host.shop / "upload").unlink()
        await host.stores["pr"].sync()
        await host.pool.maintain(host.budgets.may_grow)
        await host.budgets.enforce()
    assert (host.preview / "big").stat().st_size > 8 * GIB
    assert not host.pool.space.is_low
    for number in range(8000):  # btrfs keeps such small files in its metadata
        (host.shop / f"session-{number}").write_bytes(b"x" * 2000)


@needs_quotas
async def test_limit_returns_after_the_quotas_were_reset_and_they_end_with_the_last_preview(disk, monkeypatch):
    monkeypatch.setattr(preview_budgets, "UNUSED_S", 0)
    host = await Host().open(disk, 64 * MIB)
    write(host.preview / "first", 32 * MIB)
    monkeypatch.setattr(preview_budgets, "GROUPS_MAX", 0)
    await host.budgets.enforce()
    (host.preview / "data").unlink()
    assert fill(host.preview / "big") == errno.EDQUOT
    assert 24 * MIB < (host.preview / "big").stat().st_size <= 32 * MIB

    host.state.project_copies.clear()
    await host.budgets.enforce()
    assert not host.pool.quotas.is_enabled()


async def test_without_quotas_the_pool_grows_only_once_the_preview_has_stopped(disk):
    host = await Host().open(disk, 64 * MIB, has_quotas=False)
    reserve(host.shop / "upload", 300 * MIB)
    await host.budgets.enforce()
    assert host.budgets.stopped == set()

    size = host.pool.space.size
    fill(host.preview / "big")
    await host.pool.maintain(host.budgets.may_grow)
    await host.budgets.enforce()
    await host.pool.maintain(host.budgets.may_grow)
    assert (host.budgets.stopped, host.pool.space.size) == ({"pr"}, size)

    host.writers.clear()
    await host.pool.maintain(host.budgets.may_grow)
    reserve(host.shop / "upload", 300 * MIB)
    await host.set_budget(1000 * GIB)
    assert (host.budgets.stopped, host.budgets.warnings) == (set(), {})
