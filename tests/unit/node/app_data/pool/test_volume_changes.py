"""A directory enters the pool only if it is the volume's data and nothing else, and nothing else writes to it."""

from types import SimpleNamespace

import pytest

from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.pool import volume_changes
from node.app_data.pool.volume_changes import VolumeChanges
from orca.errors import ConflictError
from tests.unit.consensus.failover.groups import group

VOLUME = VolumeRef(id="shop/data")


def changes_in(directory, *, is_recorded=True, users=()):
    """Return those of a node that keeps its own files in `directory`."""

    async def is_recorded_data(*_arguments):
        return is_recorded

    async def find_users(_places):
        return users

    volumes = SimpleNamespace(is_recorded_data=is_recorded_data, users=find_users)
    context = SimpleNamespace(state=None, node="a", directory=directory, volumes=volumes)
    store = SimpleNamespace(pool=SimpleNamespace(root=directory / "pool"), record=SimpleNamespace(group=group()))
    return VolumeChanges(SimpleNamespace(transfers=context), store, None, None)


def place(path):
    return SimpleNamespace(ref=VOLUME, directory=SimpleNamespace(path=path))


async def test_directory_that_has_replaced_the_volume_stays_out(tmp_path):
    await changes_in(tmp_path / "node")._check_source(place(tmp_path / "data"))
    with pytest.raises(ConflictError, match="another one has taken its place"):
        await changes_in(tmp_path / "node", is_recorded=False)._check_source(place(tmp_path / "data"))


async def test_directory_with_the_files_of_the_node_stays_out(tmp_path):
    with pytest.raises(ConflictError, match="the node's own files"):
        await changes_in(tmp_path / "node")._check_source(place(tmp_path))


async def test_directory_with_another_file_system_inside_stays_out(tmp_path, monkeypatch):
    monkeypatch.setattr(volume_changes, "read_mounts", lambda: [SimpleNamespace(point=tmp_path / "data/disk")])
    with pytest.raises(ConflictError, match="has a file system mounted"):
        await changes_in(tmp_path / "node")._check_source(place(tmp_path / "data"))


async def test_directory_that_a_container_outside_orca_uses_stays_out(tmp_path):
    user = SimpleNamespace(allocation=None, name="by-hand", source="/srv/data")
    with pytest.raises(ConflictError, match="by-hand, which is not of this project"):
        await changes_in(tmp_path / "node", users=[user])._check_foreign_writers([place(tmp_path / "data")])
