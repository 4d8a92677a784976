"""An archive from a replica cannot write outside its destination."""

import io
import stat
import tarfile

import pytest

from orca.errors import InvalidRequestError
from orca.host.tar_extraction import extract
from orca.model.replicas.paths import Placement


def unpack(directory, *entries):
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, kind, link in (("root", tarfile.DIRTYPE, ""), *entries):
            member = tarfile.TarInfo(name)
            member.type, member.linkname, member.mode = kind, link, 0o4755
            tar.addfile(member)
    archive.seek(0)
    return extract(archive, Placement(str(directory), "out"), has_root=True, keeps_owner=False)


@pytest.mark.parametrize(
    "entries",
    [
        [("root/../outside/file", tarfile.REGTYPE, "")],
        [("root/link", tarfile.SYMTYPE, "../outside"), ("root/link/file", tarfile.REGTYPE, "")],
        [("root/link", tarfile.SYMTYPE, "../outside"), ("root/link", tarfile.DIRTYPE, "")],
        [("root/link", tarfile.SYMTYPE, "../outside"), ("root/hard", tarfile.LNKTYPE, "root/link/file")],
        [("root/hard", tarfile.LNKTYPE, "root/../outside/file")],
    ],
)
def test_entry_that_leads_outside_is_rejected(tmp_path, entries):
    (tmp_path / "outside").mkdir(mode=0o700)
    victim = tmp_path / "outside" / "file"
    victim.write_text("mine")
    with pytest.raises(InvalidRequestError):
        unpack(tmp_path, *entries)
    assert (victim.read_text(), victim.stat().st_nlink) == ("mine", 1)
    assert stat.S_IMODE(victim.parent.stat().st_mode) == 0o700


def test_file_replaces_a_link_instead_of_its_target_and_gains_no_privileges(tmp_path):
    (tmp_path / "victim").write_text("mine")
    entries = [
        ("root/a", tarfile.SYMTYPE, "../victim"),
        ("root/a", tarfile.REGTYPE, ""),
        ("root/b", tarfile.CHRTYPE, ""),
    ]
    assert unpack(tmp_path, *entries) == [str(tmp_path / "out" / "b")]
    assert (tmp_path / "victim").read_text() == "mine"
    assert {path.name: path.lstat().st_mode for path in (tmp_path / "out").iterdir()} == {"a": stat.S_IFREG | 0o755}
