"""Atomic replacement of files."""

import stat

import pytest

from orca.host.atomic_files import replace_file


def test_leftover_draft_passes_on_neither_its_mode_nor_its_link(tmp_path):
    other = tmp_path / "other"
    other.write_bytes(b"other")
    (tmp_path / "draft").symlink_to(other)

    replace_file(tmp_path / "file", b"new", is_synced=True, mode=0o600, draft_name="draft")

    assert (tmp_path / "file").read_bytes() == b"new"
    assert stat.S_IMODE((tmp_path / "file").lstat().st_mode) == 0o600
    assert other.read_bytes() == b"other"


def test_failure_keeps_the_old_content_and_leaves_no_draft(tmp_path):
    def deny(_):
        raise PermissionError

    path = tmp_path / "file"
    path.write_bytes(b"old")

    with pytest.raises(PermissionError):
        replace_file(path, b"new", is_synced=False, prepare=deny)

    assert path.read_bytes() == b"old"
    assert list(tmp_path.iterdir()) == [path]
