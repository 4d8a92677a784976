"""What the doctor says about a directory or command."""

from pathlib import Path

import pytest

from node.app_data.backups.destination_checks import is_network_path, section_findings
from orca.model.backups.views import BackupSection


@pytest.mark.parametrize(
    ("directory", "command", "expected"),
    [
        (".", (), "warning"),
        ("missing", (), "error"),
        ("/proc", (), "error"),
        ("", ("no-such-program",), "error"),
        ("", ("sh",), "info"),
    ],
)
async def test_destination_is_reported(tmp_path, directory, command, expected):
    section = BackupSection(every_hours=1, directory=directory and str(tmp_path / directory), command=command)
    assert [one.severity.value for one in await section_findings(section, "n1", has_remote_copy=False)] == [expected]
    assert len(await section_findings(section, "n1", has_remote_copy=True)) == (expected == "error")


def test_only_a_mounted_network_file_system_is_off_the_host():
    mounts = "/dev/a / ext4 rw\nauto /mnt/my\\040nas autofs rw\nnas:/ /mnt/my\\040nas nfs4 rw\n"
    assert is_network_path(Path("/mnt/my nas/orca"), mounts)
    assert not is_network_path(Path("/mnt/my nas2"), mounts)
