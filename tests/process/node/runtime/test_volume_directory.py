"""Installing, undoing and setting aside a volume's files, also when a step is repeated or was interrupted."""

import contextlib
import os
import subprocess
from pathlib import Path

import pytest

from node.runtime.volume_directory import VolumeDirectory


@pytest.fixture(params=["missing", "empty", "placeholder", "mount point"])
def path(request, tmp_path):
    path = tmp_path / "data"
    if request.param != "missing":
        path.mkdir()
    if request.param == "placeholder":
        (path / ".gitkeep").touch()
    if request.param != "mount point":
        yield path
        return
    if os.geteuid():
        pytest.skip("needs root")
    subprocess.run(["mount", "-t", "tmpfs", "disk", path], check=True)
    yield path
    subprocess.run(["umount", path], check=True)


def staged(path):
    directory = VolumeDirectory(path)
    copy = directory.stage("move", "a")
    for name in ("one", "two"):
        (copy / name).write_text(name)
    copy.chmod(0o710)
    return directory, copy


def contents(path):
    return {
        one.name: one.read_text() for one in path.iterdir() if not one.name.startswith(".")
    }, path.stat().st_mode & 0o777


EXPECTED = ({"one": "one", "two": "two"}, 0o710)


def test_every_step_can_be_repeated(path):
    directory, copy = staged(path)
    assert not directory.has_data()
    for _ in range(2):
        directory.install("move", "a")
        assert contents(path) == EXPECTED
    for _ in range(2):
        directory.uninstall("move")
        assert (contents(copy), directory.has_data()) == (EXPECTED, False)
    directory.install("move", "a")
    directory.delete_copy("move")
    directory.uninstall("move")
    assert (contents(path), directory.has_copies()) == (EXPECTED, False)
    (aside,) = {directory.set_aside("next") for _ in range(2)}
    assert (contents(Path(aside)), directory.has_data()) == (EXPECTED, False)
    directory.delete_copy("next", is_set_aside=True)
    assert not directory.has_copies()


@pytest.mark.parametrize("renames", [0, 1, 2])
@pytest.mark.parametrize("then", ["install", "uninstall"])
def test_interrupted_install_can_be_finished_or_undone(path, monkeypatch, renames, then):
    directory, copy = staged(path)
    rename, calls = Path.rename, []

    def crash(self, target):
        calls.append(self)
        if len(calls) > renames:
            raise KeyboardInterrupt
        return rename(self, target)

    with monkeypatch.context() as patch, contextlib.suppress(KeyboardInterrupt):
        patch.setattr(Path, "rename", crash)
        directory.install("move", "a")
    if then == "install":
        directory.install("move", "a")
        assert contents(path) == EXPECTED
    else:
        directory.uninstall("move")
        assert (contents(copy), directory.has_data()) == (EXPECTED, False)


def test_data_that_appeared_in_the_volume_is_neither_replaced_nor_uninstalled(path):
    directory, _ = staged(path)
    path.mkdir(exist_ok=True)
    (path / "one").write_text("theirs")
    with pytest.raises(FileExistsError):
        directory.install("move", "a")
    directory.uninstall("move")
    directory.delete_copy("move")
    assert contents(path)[0] == {"one": "theirs"}


def test_data_that_is_set_aside_in_a_checkout_is_ignored_by_git(tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    directory, _ = staged(tmp_path / "data")
    directory.install("move", "a")
    directory.set_aside("next")
    directory.delete_copy("move")
    assert subprocess.check_output(["git", "-C", tmp_path, "status", "--porcelain"]) == b""


def test_deleted_copy_is_not_installed_as_an_empty_volume(path):
    directory, _ = staged(path)
    with pytest.raises(FileNotFoundError):
        directory.install("move", "b")


def test_symlink_in_place_of_the_copies_directory_is_not_followed(tmp_path):
    (tmp_path / "other/move").mkdir(parents=True)
    (tmp_path / ".data.orca-copies").symlink_to(tmp_path / "other")
    with pytest.raises(PermissionError):
        VolumeDirectory(tmp_path / "data").delete_copy("move")
    assert (tmp_path / "other/move").exists()


@pytest.mark.parametrize(
    ("files", "has_contents"),
    [
        ({}, False),
        ({"app.cfg": "", "conf.d/extra.cfg": ""}, False),
        ({"app.cfg": "", "conf.d/extra.cfg": "x"}, True),
        ({f"seen/{number}": "" for number in range(200)}, True),
    ],
)
def test_mount_points_that_docker_leaves_in_a_volume_are_no_contents(tmp_path, files, has_contents):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert VolumeDirectory(tmp_path).has_contents() is has_contents
