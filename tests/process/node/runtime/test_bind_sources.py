"""Which links in a bind path are followed, and by what. Every link leads to a marker directory."""

import io
import os
import tarfile

import pytest
import trio

from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.transfer import changed_files, rsync
from node.app_data.volumes.transfer.local_volumes import disk_usage
from node.runtime.bind_sources import BindSources
from node.runtime.volume_directory import VolumeDirectory
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.errors import ConflictError
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.service import ContainerImage, MountKind, MountSpec, ServiceSpec
from tests.process.node.app_data.volumes.transfer.pair import local_volumes


@pytest.fixture
def marker(tmp_path):
    """A directory that must stay as it is."""
    made = tmp_path / "marker"
    (made / "data").mkdir(parents=True)
    (made / "data/file").write_text("marker")
    yield made
    assert [one.name for one in sorted(made.rglob("*"))] == ["data", "file"]
    assert (made / "data/file").read_text() == "marker"


@pytest.fixture
def outer(tmp_path):
    (tmp_path / "outer").mkdir()
    return tmp_path / "outer"


def writer(path, **options):
    mount = MountSpec(target="/a", **{"source": str(path), "kind": MountKind.BIND} | options)
    return ServiceSpec(name="writer", source=ContainerImage(image="x"), mounts=(mount,))


@pytest.mark.parametrize("is_strict", [False, True])
@pytest.mark.parametrize("is_volume", [False, True])
async def test_record_outlives_the_daemon(tmp_path, outer, marker, is_strict, is_volume):
    bound = MountOptions(driver_options={"o": "bind", "device": str(outer)})
    await BindSources(tmp_path).record(
        writer("v", kind=MountKind.VOLUME, options=bound) if is_volume else writer(outer)
    )
    (outer / "inner").symlink_to(marker)
    with pytest.raises(ConflictError, match="leads out of"):
        await BindSources(tmp_path).resolve(str(outer / "inner"), is_strict=is_strict)


async def test_link_in_a_directory_that_is_only_read_is_followed(tmp_path, outer, marker):
    await BindSources(tmp_path).record(writer(outer, read_only=True))
    (outer / "inner").symlink_to(marker)
    assert await BindSources(tmp_path).resolve(str(outer / "inner"), is_strict=True) == marker


async def test_link_from_before_the_first_mount_is_followed_unless_strict(tmp_path, outer, marker):
    (outer / "inner").symlink_to(marker)
    sources, later_ns = BindSources(tmp_path), (outer / "inner").lstat().st_ctime_ns + 1
    await sources.record(writer(outer))
    (record,) = (tmp_path / "writable-binds").iterdir()
    os.utime(record, ns=(later_ns, later_ns))  # both may be in one clock tick
    await sources.record(writer(outer))
    assert await sources.resolve(str(outer / "inner")) == marker
    with pytest.raises(ConflictError, match="leads out of"):
        await sources.resolve(str(outer / "inner"), is_strict=True)


@pytest.mark.parametrize("place", ["volumes/shop/data", "docker/volumes/data/_data", "foreign"])
async def test_volumes_and_other_containers_need_no_record(tmp_path, marker, place):
    async def others():
        return [str(tmp_path / "foreign"), str(tmp_path / "on-another-node")]

    (tmp_path / place).mkdir(parents=True)
    (tmp_path / place / "inner").symlink_to(marker)
    with pytest.raises(ConflictError, match="leads out of"):
        await BindSources(tmp_path, others).resolve(str(tmp_path / place / "inner"), is_strict=True)


async def test_volume_that_is_replaced_by_a_link_is_not_copied_measured_or_deleted(tmp_path, outer, marker):
    await BindSources(tmp_path).record(writer(outer))
    volumes, ref = local_volumes(tmp_path / "volumes"), VolumeRef(id="shop/data", path=str(outer / "inner/data"))
    directory = (await volumes.find(ref))[0].directory
    (outer / "inner").symlink_to(marker)
    with pytest.raises(ConflictError, match="leads out of"):
        await volumes.find(ref)
    for change in (directory.delete, lambda: directory.set_aside("move"), lambda: directory.stage("move", "a")):
        with pytest.raises(PermissionError):
            change()
    assert await disk_usage(directory.path) is None
    with pytest.raises(ConflictError, match="symbolic link"):
        await rsync.serve(None, directory.path)
    with pytest.raises(ConflictError, match="symbolic link"):
        await rsync.pull(None, directory.path, (), file="", on_data=len)
    with pytest.raises(ConflictError, match="symbolic link"):
        await changed_files.send_changed(None, directory.path, "", 0)


@pytest.mark.parametrize("planted", ["move", "move/data"])
def test_link_among_the_copies_is_not_followed(outer, marker, planted):
    directory, link = VolumeDirectory(outer / "v"), outer / ".v.orca-copies" / planted
    link.parent.mkdir(parents=True)
    link.symlink_to(marker)
    for change in (directory.stage, directory.install, lambda *names: directory.seal(*names, "token")):
        with pytest.raises(PermissionError):
            change("move", "data")
    directory.delete_copy("move")


def test_copied_file_that_turned_into_a_link_is_not_installed(outer, marker):
    directory = VolumeDirectory(outer / "file")
    (directory.stage("move", "a") / "file").symlink_to(marker / "data/file")
    with pytest.raises(PermissionError):
        directory.install("move", "a", file="file")


@pytest.mark.parametrize("place", ["ROOT/marker/new", "../../../marker/new"])
def test_forged_install_marker_moves_nothing(outer, marker, place):
    directory = VolumeDirectory(outer / "v")
    (directory.stage("move", "a") / "file").write_text("data")
    directory.install("move", "a")
    (outer / ".v.orca-copies/move/installed").write_text(place.replace("ROOT", str(marker.parent)))
    with pytest.raises(PermissionError):
        directory.uninstall("move")


async def test_live_backup_stores_a_link_that_is_swapped_in_as_a_link(tmp_path, marker):
    volume = trio.Path(tmp_path / "volumes/shop/v")
    await (volume / "data").mkdir(parents=True)
    await (volume / "data/file").write_text("own")
    async with WasmVolumeData(tmp_path / "volumes").read("shop", "v") as pieces:
        packed = await anext(pieces)
        await (volume / "data").rename(tmp_path / "moved")
        await (volume / "data").symlink_to(marker / "data")
        packed += b"".join([piece async for piece in pieces])
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        assert [(one.name, one.issym()) for one in tar] == [("volume", False), ("volume/data", True)]
