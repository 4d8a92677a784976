"""Where the logs of a database that is mounted as a single file are set aside after its restore."""

import pytest

from node.runtime.docker.volume.sqlite_logs import retire_logs


def directory_with_logs(directory):
    directory.mkdir(parents=True)
    for name in ("app.db-wal", "app.db-shm", "other.db-wal"):
        (directory / name).write_text(name)
    return directory


def names_in(directory):
    return sorted(path.name for path in directory.iterdir())


UNTOUCHED = ["app.db-shm", "app.db-wal", "other.db-wal"]
RETIRED = ["app.db-shm.before-restore", "app.db-wal.before-restore", "other.db-wal"]


@pytest.mark.parametrize("target", ["/data/app.db", "//data/app.db", "/../data/./app.db"])
def test_logs_are_renamed_in_the_layer(tmp_path, target):
    inside = directory_with_logs(tmp_path / "layer/data")
    outside = directory_with_logs(tmp_path / "data")

    retire_logs(tmp_path / "layer", target)

    assert (names_in(inside), names_in(outside)) == (RETIRED, UNTOUCHED)
    assert (inside / "app.db-wal.before-restore").read_text() == "app.db-wal"


def test_logs_are_renamed_in_the_innermost_mount_around_the_database(tmp_path):
    in_layer = directory_with_logs(tmp_path / "layer/srv/data/db")
    in_outer = directory_with_logs(tmp_path / "outer/data/db")
    in_inner = directory_with_logs(tmp_path / "inner/db")
    sources = {"/srv": "outer", "/srv/data": "inner", "/srv/data/db/app.db": "app.db", "/settings.json": "missing"}
    mounts = [{"Destination": target, "Source": str(tmp_path / source)} for target, source in sources.items()]

    retire_logs(tmp_path / "layer", "/srv/data/db/app.db", mounts)

    assert (names_in(in_layer), names_in(in_outer), names_in(in_inner)) == (UNTOUCHED, UNTOUCHED, RETIRED)
