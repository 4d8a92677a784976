"""Which binds a former owner keeps a copy of."""

import pytest

from node.app_data.pool.project_files import leave_project_files
from node.runtime.volume_directory import VolumeDirectory


@pytest.mark.parametrize(
    ("before", "added"),
    [
        (["live/compose.yaml", "live/.env"], ["host/bind/compose.yaml", "host/bind/.env"]),
        (["live/main.py", "host/Dockerfile"], ["host/bind/main.py"]),
        (["live", "host/compose.yaml"], ["host/bind"]),
        (["live/photo.jpg"], []),
        (["live/compose.yaml", "host/bind/own"], []),
    ],
)
async def test_only_an_empty_place_in_a_project_gets_the_files(tmp_path, before, added):
    place = tmp_path / "host/bind"
    place.mkdir(parents=True)
    for name in before:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("text")

    assert await leave_project_files(tmp_path / "live", VolumeDirectory(place)) == bool(added)

    files = {str(path.relative_to(tmp_path)): path.read_text() for path in tmp_path.rglob("*") if path.is_file()}
    assert files == dict.fromkeys(before + added, "text")
