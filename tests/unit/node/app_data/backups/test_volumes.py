"""Volume backups: locating the volume, exclusive access and exact restores."""

import io
import os
import shutil
import tarfile
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path

import pytest
import trio

from consensus.state.commands import AdmitNode, ChangeSettings, ConfirmVolume, RaiseSchema
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.volume_transfers import MoveVolume, RemoveVolume
from node.runtime.wasm.volume_backup import WasmVolumeData
from orca.backups.archive import read_backup
from orca.backups.recovery_key import make_recovery_key
from orca.backups.volumes import is_of_volume, packed_files, read_volume
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import NodeId, ProjectName, RequestId, ServiceId
from orca.model.spec.service import MountSpec, RuntimeKind
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.scheduling import Admitted

KEY, RECIPIENT = make_recovery_key()
DEFAULT = ProjectName("default")
BIG = os.urandom(300_000)


class Kept(Admitted):
    """`db` writes to the volume `data` on node a."""

    def __init__(self, directory: Path, *nodes: str) -> None:
        super().__init__(nodes=tuple(make_node(name) for name in nodes or ("a",)))
        self.directory = directory / "volumes"
        self.volume_data[RuntimeKind.WASM] = WasmVolumeData(self.directory)
        self.data = self.directory / "default" / "data"
        (self.data / "deep").mkdir(parents=True)
        (self.data / "deep" / "file").write_bytes(BIG)
        (self.data / "deep" / "file").chmod(0o640)
        (self.data / "same").hardlink_to(self.data / "deep" / "file")
        (self.data / "link").symlink_to("deep/file")
        self.file = directory / "data.age"

    def use_key(self) -> None:
        self.apply(
            ChangeSettings(request_id=RequestId("k"), at_ms=WallMs(self.at_ms), actor="ann", backup_recipient=RECIPIENT)
        )

    def run_db(self) -> None:
        self.put(make_spec("db", mounts=(MountSpec(target="/data", source="data"),), replicas=len(self.nodes)))
        self.settle()

    def stop_db(self) -> None:
        self.stop("default/db")
        self.settle()

    async def record_db(self) -> None:
        """Run and stop `db` on schema 2, which records fingerprints."""
        for node in self.nodes:
            self.apply(AdmitNode(node=node.id, name=node.name, at_ms=self.at_ms, schema=2))
        self.apply(RaiseSchema(**self._stamp(), to=2))
        self.use_key()
        self.run_db()
        found = await self.volume_data[RuntimeKind.WASM].fingerprint(DEFAULT, "data")
        self.apply(ConfirmVolume(at_ms=self.at_ms, volume="default/data", node="n-a", fingerprint=found))
        self.stop_db()

    async def save(self, *, is_live: bool = False) -> None:
        async with self.volumes.save(DEFAULT, "data", is_live=is_live, before="") as pieces:
            self.file.write_bytes(b"".join([piece async for piece in pieces]))

    async def restore(self, *, overwrite: bool = False, create: str | None = None) -> None:
        async def pieces() -> AsyncGenerator[bytes]:
            for piece in packed_files(self.file, KEY):
                yield piece

        async with aclosing(pieces()) as given:
            await self.volumes.restore(DEFAULT, "data", given, overwrite=overwrite, create=create)


async def test_restore_reproduces_exactly_the_volume_content(tmp_path: Path) -> None:
    world = Kept(tmp_path)
    world.use_key()
    await world.save()
    about = read_volume(world.file, KEY)
    assert (about.volume, about.node, about.files) == ("default/data", "a", 3)
    assert is_of_volume(world.file, KEY)
    assert BIG[:100] not in world.file.read_bytes()
    with pytest.raises(InvalidRequestError, match="not a cluster backup"):
        read_backup(world.file, KEY)
    (world.data / "deep" / "file").write_text("changed")
    (world.data / "later").write_text("not in it")
    with pytest.raises(ConflictError, match="has files"):
        await world.restore()
    assert (world.data / "later").exists()
    await world.restore(overwrite=True)
    assert sorted(one.name for one in world.data.rglob("*")) == ["deep", "file", "link", "same"]
    assert (world.data / "link").read_bytes() == (world.data / "same").read_bytes() == BIG
    assert (world.data / "deep" / "file").stat().st_mode & 0o777 == 0o640


async def test_without_a_key_nothing_is_read(tmp_path: Path) -> None:
    with pytest.raises(ConflictError, match="no recovery key"):
        await Kept(tmp_path).save()


async def test_volume_in_use_is_backed_up_but_not_restored(tmp_path: Path) -> None:
    world = Kept(tmp_path)
    world.use_key()
    world.run_db()
    await world.save()
    with pytest.raises(ConflictError, match=r"data is in use by db\.1"):
        await world.restore(overwrite=True)
    world.stop_db()
    await world.save()
    await world.restore(overwrite=True)


async def test_truncated_backup_changes_nothing(tmp_path: Path) -> None:
    world = Kept(tmp_path)
    world.use_key()
    await world.save()
    world.file.write_bytes(world.file.read_bytes()[:-100_000])
    with pytest.raises(InvalidRequestError, match="truncated"):
        read_volume(world.file, KEY)
    with pytest.raises(InvalidRequestError, match="truncated"):
        await world.restore(overwrite=True)
    assert (world.data / "same").read_bytes() == BIG


def test_volume_is_located_by_its_writers_and_ambiguity_needs_a_choice(tmp_path: Path) -> None:
    world = Kept(tmp_path, "a", "b")
    with pytest.raises(NotFoundError, match="volumes: none"):
        world.volumes.home(DEFAULT, "data", None)
    world.run_db()
    with pytest.raises(ConflictError, match="a, b"):
        world.volumes.home(DEFAULT, "data", None)
    assert world.volumes.home(DEFAULT, "data", "b") == NodeId("n-b")
    with pytest.raises(NotFoundError, match="it is on a, b"):
        world.volumes.home(DEFAULT, "data", "c")
    with pytest.raises(NotFoundError, match="volumes: data"):
        world.volumes.home(DEFAULT, "date", None)
    world.stop_db()
    assert world.volumes.home(DEFAULT, "data", "n-a") == NodeId("n-a")
    assert ServiceId("default/db") in world.state.services


async def test_recreated_volume_is_not_backed_up_until_a_restore_makes_it_the_data(tmp_path: Path) -> None:
    world = Kept(tmp_path)
    await world.record_db()
    await world.save()
    shutil.rmtree(world.data)
    world.data.mkdir()
    with pytest.raises(ConflictError, match="taken its place"):
        await world.save()
    await world.restore()
    await world.save()
    await world.restore(overwrite=True)
    await world.save()
    assert read_volume(world.file, KEY).files == 3


@pytest.mark.parametrize("is_forgotten", [True, False])
@pytest.mark.parametrize("storage", ["wasm", "unknown"])
async def test_volume_of_a_removed_service_is_restored_without_a_deploy(tmp_path, is_forgotten, storage) -> None:
    world = Kept(tmp_path)
    await world.record_db()
    await world.save()
    assert read_volume(world.file, KEY).storage == "wasm"
    world.remove("default/db")
    world.settle()
    shutil.rmtree(world.data)
    if is_forgotten:
        assert not world.apply(RemoveVolume(**world._stamp(), volume="default/data", removal="r")).error
        world.state.leftovers.clear()
    assert world.volumes.restore_target(DEFAULT, "data", None, storage) == "n-a"
    await world.restore(create=storage)
    assert (world.data / "same").read_bytes() == BIG
    assert world.volumes.home(DEFAULT, "data", None) == "n-a"


@pytest.mark.parametrize(
    ("volume", "storage"),
    [("..", "wasm"), ("data", "/etc"), ("data", "tape"), ("data", ""), ("srv-0123abcd", "unknown")],
)
async def test_restore_does_not_create_a_volume_that_it_would_have_to_guess(tmp_path, volume, storage) -> None:
    world = Kept(tmp_path)
    await world.record_db()
    with pytest.raises(InvalidRequestError):
        world.volumes.restore_target(ProjectName("other"), volume, None, storage)


Entry = tuple[str, bytes, str]
TOP: Entry = ("volume", tarfile.DIRTYPE, "")
OUT = "../../../../outside"
"""As seen from where a volume is unpacked."""


async def tar_of(*entries: Entry) -> AsyncGenerator[bytes]:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as tar:
        for name, kind, link in entries:
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = kind, link
            tar.addfile(entry)
    yield packed.getvalue()


def beyond_path_max() -> list[Entry]:
    """CVE-2025-4517: a link that lies too deep to be resolved, and a file that is written through it."""
    entries, short, long = [TOP], "volume", "d" * 250
    for _ in range(17):
        entries += [(f"{short}/{long}", tarfile.DIRTYPE, ""), (f"{short}/s", tarfile.SYMTYPE, long)]
        short += "/s"
    entries.append((f"{short}/up", tarfile.SYMTYPE, "../" * 17))
    return [*entries, (f"{short}/up/{OUT}/file", tarfile.REGTYPE, "")]


@pytest.mark.parametrize(
    "entries",
    [
        beyond_path_max(),
        [("volume.json", tarfile.REGTYPE, "")],
        [("volume", tarfile.SYMTYPE, ".")],
        [TOP, (f"volume/{OUT}/file", tarfile.REGTYPE, "")],
        [TOP, ("volume/a", tarfile.SYMTYPE, OUT), ("volume/a/file", tarfile.REGTYPE, "")],
        [TOP, ("volume/a", tarfile.SYMTYPE, f"{OUT}/file"), ("volume/a", tarfile.REGTYPE, "")],
        [TOP, ("volume/a", tarfile.SYMTYPE, OUT), ("volume/b", tarfile.LNKTYPE, "volume/a/file")],
        [TOP, ("volume/a", tarfile.CHRTYPE, "")],
    ],
)
async def test_invalid_volume_tar_changes_nothing_inside_or_outside(tmp_path: Path, entries: list[Entry]) -> None:
    world, outside = Kept(tmp_path), tmp_path / "outside" / "file"
    outside.parent.mkdir()
    outside.write_text("kept")
    with pytest.raises(InvalidRequestError):
        await world.volumes.restore(DEFAULT, "data", tar_of(*entries), overwrite=True)
    assert outside.read_text() == "kept"
    assert (world.data / "same").read_bytes() == BIG


async def test_restore_holds_its_volume_exclusively(tmp_path: Path) -> None:
    world, begun, go_on = Kept(tmp_path), trio.Event(), trio.Event()
    world.use_key()

    async def slowly() -> AsyncGenerator[bytes]:
        begun.set()
        await go_on.wait()
        async for piece in tar_of(TOP):
            yield piece

    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: world.volumes.restore(DEFAULT, "data", slowly(), overwrite=True))
        await begun.wait()
        with pytest.raises(ConflictError, match="being restored"):
            await world.volumes.restore(DEFAULT, "data", tar_of(TOP), overwrite=True)
        with pytest.raises(ConflictError, match="being restored"):
            await world.save()
        go_on.set()
        await world.volumes.restores.wait_for(make_spec("db", mounts=(MountSpec(target="/data", source="data"),)))
        assert not list(world.data.iterdir())
    await world.save()


async def test_volume_is_not_restored_while_it_is_being_moved(tmp_path: Path) -> None:
    world = Kept(tmp_path, "a", "b")
    world.state.schema = SCHEMA
    world.use_key()
    await world.save()
    world.put(make_spec("db", mounts=(MountSpec(target="/data", source="data"),)))
    world.settle()
    world.stop_db()
    assert not world.apply(
        MoveVolume(**world._stamp(), volume="default/data", move="m", source="n-a", target="n-b")
    ).error

    (world.data / "later").write_text("not in the backup")
    with pytest.raises(ConflictError, match="is being moved"):
        await world.restore(overwrite=True)
    assert (world.data / "later").exists()
