"""Spec files are written atomically with their modes, and are not touched while in use."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.runtime.workload_files import WorkloadFiles, is_in_memory, memory_directory, memory_places
from orca.errors import NotAvailableError
from orca.model.ids import AllocationId, BlobDigest, LeaseEpoch
from orca.model.spec.service import FileSpec, ServiceSpec, SingletonSpec
from tests.support.consensus.desired_state import make_spec

A = AllocationId("a")


@pytest.fixture
def files(tmp_path: Path) -> WorkloadFiles:
    blobs = tmp_path / "blobs"
    blobs.mkdir()
    (blobs / "one").write_bytes(b"first")
    (blobs / "two").write_bytes(b"second")
    return make_files(tmp_path, memory=[])


def make_files(tmp_path: Path, memory: list[Path]) -> WorkloadFiles:
    blobs = tmp_path / "blobs"
    return WorkloadFiles(
        tmp_path / "files", lambda digest: blobs / digest.removeprefix("sha256:"), name="n-test", memory=memory
    )


def spec(*contents: str, mode: int = 0o444) -> ServiceSpec:
    found = (FileSpec(target=f"/{one}", content=BlobDigest(f"sha256:{one}"), mode=mode) for one in contents)
    return make_spec(files=tuple(found))


def test_spec_without_files_needs_no_directory(files: WorkloadFiles, tmp_path: Path) -> None:
    assert files.write(A, make_spec(), {}) == ""
    assert not (tmp_path / "files").exists()


def test_files_are_named_by_position_and_are_private(files: WorkloadFiles) -> None:
    directory = Path(files.write(A, spec("one", "two"), {}))
    assert [(directory / name).read_bytes() for name in ("0", "1")] == [b"first", b"second"]
    assert (directory / "0").stat().st_mode & 0o777 == 0o444
    assert directory.stat().st_mode & 0o077 == 0
    assert sorted(path.name for path in directory.iterdir()) == ["0", "1"]


def test_file_in_use_stays_the_same_file(files: WorkloadFiles) -> None:
    directory = Path(files.write(A, spec("one"), {}))
    before = (directory / "0").stat().st_ino
    files.write(A, spec("one", mode=0o400), {})
    after = (directory / "0").stat()
    assert (after.st_ino, after.st_mode & 0o777) == (before, 0o400)


def test_file_that_was_half_written_is_replaced_whole(files: WorkloadFiles) -> None:
    directory = Path(files.write(A, spec("one", mode=0o000), {}))
    (directory / "0").chmod(0o600)
    (directory / "0").write_bytes(b"fir")
    (directory / "0").chmod(0o000)
    (directory / "0.new").write_bytes(b"left by a crash")
    files.write(A, spec("one"), {})
    assert (directory / "0").read_bytes() == b"first"
    assert not (directory / "0.new").exists()


def test_missing_blob_is_reported_by_its_target_path(files: WorkloadFiles) -> None:
    with pytest.raises(NotAvailableError, match="the content of /three"):
        files.write(A, spec("one", "three"), {})


def test_unwritable_directory_has_a_distinct_error(files: WorkloadFiles, tmp_path: Path) -> None:
    (tmp_path / "files").write_text("a file where a directory should be")
    with pytest.raises(NotAvailableError, match="/one for default/web"):
        files.write(A, spec("one"), {})


def test_files_of_a_removed_replica_are_deleted(files: WorkloadFiles) -> None:
    directory = Path(files.write(A, spec("one"), {}))
    files.remove(A)
    assert not directory.exists()
    files.remove(A)


SECRET = make_spec(
    files=(FileSpec(target="/one", content=BlobDigest("sha256:one")), FileSpec(target="/s", secret="db", mode=0o440))
)
MOUNTS = """overlay / overlay rw 0 0
tmpfs /run tmpfs rw 0 0
/dev/sda1 /run/disk ext4 rw 0 0
tmpfs /with\\040space tmpfs rw 0 0
short
"""


@pytest.fixture
def memory() -> Iterator[Path]:
    place = Path("/dev/shm") / f"orca-test-{os.getpid()}"
    place.mkdir(mode=0o700)
    yield place
    shutil.rmtree(place)


def test_secret_files_stay_in_memory_and_never_reach_disk(files: WorkloadFiles, tmp_path: Path, memory: Path) -> None:
    files = make_files(tmp_path, [tmp_path, memory])
    directory = Path(files.write(A, SECRET, {"db": b"hunter2"}))
    assert directory == memory / "orca" / "n-test" / A
    assert [(directory / name).read_bytes() for name in ("0", "1")] == [b"first", b"hunter2"]
    assert (directory / "1").stat().st_mode & 0o777 == 0o440
    assert all(path.stat().st_mode & 0o077 == 0 for path in (directory, directory.parent, directory.parent.parent))
    assert not (tmp_path / "files").exists()
    files.remove(A)
    assert not directory.exists()


@pytest.mark.usefixtures("files")  # for its blobs
def test_secret_stays_out_of_a_directory_that_another_user_has_prepared(tmp_path: Path, memory: Path) -> None:
    (memory / "orca").symlink_to(tmp_path)
    files = make_files(tmp_path, [memory])
    directory = Path(files.write(A, SECRET, {"db": b"hunter2"}))
    assert directory == memory / f"orca-{os.geteuid()}" / "n-test" / A

    # A running replica has these files mounted, so they stay where they are when the usual name becomes free.
    (memory / "orca").unlink()
    assert Path(files.write(A, SECRET, {"db": b"hunter2"})) == directory
    files.remove(A)
    assert not directory.exists()


def test_directories_of_another_user_are_never_used(memory: Path, monkeypatch) -> None:
    assert memory_directory([memory]) == memory / "orca"
    other_user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: other_user)
    # The second name is not this user's either, because the test's real user creates it.
    assert memory_directory([memory]) is None


def test_secret_is_not_written_without_an_in_memory_filesystem(files: WorkloadFiles, tmp_path: Path) -> None:
    files = make_files(tmp_path, [Path("/proc/self"), tmp_path / "absent"])
    with pytest.raises(NotAvailableError, match="tmpfs"):
        files.write(A, SECRET, {"db": b"hunter2"})
    assert not (tmp_path / "files").exists()


@pytest.mark.parametrize(
    ("path", "answer"),
    [("/run", True), ("/run/orca", True), ("/running", False), ("/run/disk/x", False), ("/with space/x", True)],
)
def test_nearest_mount_decides_whether_a_path_is_in_memory(path: str, answer: bool) -> None:
    assert is_in_memory(Path(path), MOUNTS) is answer


def test_private_runtime_directory_is_preferred_to_the_shared_one() -> None:
    assert memory_places({}, 0) == (Path("/run"), Path("/dev/shm"))
    assert memory_places({"XDG_RUNTIME_DIR": "/run/user/5"}, 5)[0] == Path("/run/user/5")
    assert memory_places({}, 5) == (Path("/dev/shm"),)


def test_each_fencing_token_gets_its_own_file(tmp_path: Path) -> None:
    files = WorkloadFiles(tmp_path, lambda digest: tmp_path / digest, name="n-test", memory=())
    asked = make_spec(files=(FileSpec(target="/run/fence", is_fence=True),), singleton=SingletonSpec())
    assert (Path(files.write(A, asked, {})) / "0").read_text() == "", "it is prepared before it has a lease"
    for fence in (7, 9):
        directory = Path(files.write(A, asked, {}, LeaseEpoch(fence)))
        assert (directory / "0").read_text() == f"{fence}\n"
