"""The files that a release has kept of its containers are still found. `own_files.py` says what they are."""

from datetime import date
from pathlib import Path

import pytest
import trio

from node.workloads.own_files.saved_layers import SavedLayers
from orca.model.replicas.own_files import SET_ASIDE_DIRECTORY

ARCHIVES = sorted((Path(__file__).parent / "own-files").iterdir())


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
async def test_layers_of_a_stopped_and_a_running_container_are_found_and_those_set_aside_stay(archive, tmp_path):
    await trio.run_process(["tar", "-xf", archive, "-C", tmp_path])

    store = SavedLayers(tmp_path)
    await store.delete_expired(date.max)

    layers = {saved.replica.slot: store.files_of(name) for name, saved in store.by_replica.items()}
    assert {saved.replica.slot: saved.is_copy for saved in store.by_replica.values()} == {0: False, 1: True}
    assert all(saved.has_files for saved in store.by_replica.values())
    assert {slot: (layer / "app/key").read_text() for slot, layer in layers.items()} == {0: "stopped", 1: "live"}
    assert all((layer / "app/deleted").is_char_device() for layer in layers.values())
    (set_aside,) = (tmp_path / SET_ASIDE_DIRECTORY).iterdir()
    assert (set_aside / "app/key").read_text() == "set aside"
