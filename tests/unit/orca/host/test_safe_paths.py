"""Links are planted at fixed points, and lead to a marker directory."""

import io
import os
import tarfile

import pytest

from orca.cli.services.service_files import FileOptions, load_files
from orca.errors import InvalidRequestError
from orca.host import safe_paths
from orca.host.safe_paths import Directory, UntrustedLinkError


@pytest.fixture
def outer(tmp_path):
    for name in ("outer/inner", "outer/other", "marker"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "file").write_text(name)
    return tmp_path / "outer"


def swap(path, target):
    path.rename(path.with_name("moved"))
    path.symlink_to(target)


def resolve(path, outer):
    return safe_paths.resolve(path, lambda directory, _: directory == outer)


@pytest.mark.parametrize("target", ["../marker", "ROOT/marker", "..", "other/../../marker", "hop", "../missing"])
@pytest.mark.parametrize("path", ["outer/inner", "outer/inner/file", "alias/inner"])
def test_link_out_of_a_writable_directory_is_rejected(outer, target, path):
    (outer.parent / "alias").symlink_to("outer")
    (outer / "hop").symlink_to("../marker")
    swap(outer / "inner", target.replace("ROOT", str(outer.parent)))
    with pytest.raises(UntrustedLinkError, match="leads out of"):
        resolve(outer.parent / path, outer)


def test_other_links_are_followed(outer):
    (outer.parent / "alias").symlink_to("outer")
    swap(outer / "inner", outer / "other")
    assert resolve(outer.parent / "alias/inner/new", outer) == outer / "other/new"


def test_link_loop_is_an_error(outer):
    swap(outer / "inner", "inner")
    with pytest.raises(OSError, match="Too many levels"):
        resolve(outer / "inner", outer)


def test_open_directory_stays_the_same_and_a_new_one_follows_no_link(outer):
    with Directory(outer / "inner") as opened:
        swap(outer / "inner", "../marker")
        assert (opened.pinned / "file").read_text() == "outer/inner"
    with pytest.raises(UntrustedLinkError):
        Directory(outer / "inner/new", create=0o700)
    assert not (outer.parent / "marker/new").exists()


@pytest.mark.parametrize("after", range(5))
@pytest.mark.parametrize(("name", "target"), [("inner", "marker"), ("other", "marker"), ("other/file", "marker/file")])
def test_walk_never_follows_a_link_that_is_swapped_in(outer, after, name, target):
    contents = []
    for index, entry in enumerate(safe_paths.walk(outer)):
        if index == after:
            swap(outer / name, outer.parent / target)
        contents += [entry.file.read()] if entry.file else []
    assert contents
    assert b"marker" not in contents


@pytest.mark.parametrize("name", ["inner", "inner/file"])
def test_link_swapped_in_between_status_and_open_is_listed_as_a_link(outer, monkeypatch, name):
    lstat, path, target = os.lstat, outer / name, str(outer.parent / name.replace("inner", "marker"))
    pending = [path.name]

    def lstat_then_swap(entry, **options):
        status = lstat(entry, **options)
        if entry in pending:
            pending.clear()
            swap(path, target)
        return status

    monkeypatch.setattr(os, "lstat", lstat_then_swap)
    assert {"/".join(one.parts): one.link for one in safe_paths.walk(outer)}[name] == target


def test_tar_members_match_those_of_tarfile(outer):
    (outer / "link").symlink_to("inner")
    (outer / "same").hardlink_to(outer / "inner/file")
    os.mkfifo(outer / "pipe")
    with tarfile.open(fileobj=io.BytesIO(), mode="w") as tar:
        tar.add(outer, "top")
        expected = [one.get_info() | {"uname": "", "gname": "", "mode": one.mode & 0o7777} for one in tar.getmembers()]
    assert [one.get_info() for one, _ in safe_paths.tar_members(outer, "top")] == expected


def test_remove_follows_no_link(outer):
    swap(outer / "inner", "../marker")
    with pytest.raises(UntrustedLinkError):
        safe_paths.remove(outer / "inner/file")
    safe_paths.remove(outer)
    safe_paths.remove(outer / "gone")
    assert [one.name for one in sorted(outer.parent.rglob("*"))] == ["marker", "file"]


def test_deep_tree_is_a_clear_error_to_walk_and_can_be_removed(outer):
    path = outer
    for _ in range(1500):
        (path := path / "d").mkdir()
    before = len(os.listdir("/proc/self/fd"))  # noqa: PTH208
    with pytest.raises(OSError, match="nested more than"):
        list(safe_paths.walk(outer))
    assert len(os.listdir("/proc/self/fd")) <= before  # noqa: PTH208
    safe_paths.remove(outer)
    assert not outer.exists()


def test_config_behind_a_planted_link_is_not_shipped(outer):
    swap(outer / "inner", "../marker")
    text = "services: {web: {image: x, volumes: [./outer:/outer, ./outer/inner:/config:ro]}}"
    (outer.parent / "compose.yaml").write_text(text)
    given = load_files([str(outer.parent)], FileOptions())
    assert not given.blobs
    assert any("leads out of" in one for one in given.warnings)


def test_file_behind_a_link_that_a_guest_planted_is_not_read_into_a_deploy(outer):
    text = '[[service]]\nname="a"\nmodule="marker/file"\nvolumes=["./outer:/outer"]\nfiles={"/a/b"="outer/inner/file"}'
    (outer.parent / "service.toml").write_text(text)
    assert load_files([str(outer.parent)], FileOptions()).blobs
    swap(outer / "inner", "../marker")
    with pytest.raises(InvalidRequestError, match="leads out of"):
        load_files([str(outer.parent)], FileOptions())
