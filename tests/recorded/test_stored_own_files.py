"""The files that a release has kept of its containers are still found. `own_files.py` says what they are."""

import subprocess
from pathlib import Path

import pytest

from node.workloads.own_files.parcels import Parcels
from orca.model.replicas.own_files import SET_ASIDE_DIRECTORY

ARCHIVES = sorted((Path(__file__).parent / "own-files").iterdir())


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name)
def test_layers_of_a_stopped_and_a_running_container_are_found_and_those_set_aside_stay(archive, tmp_path):
    subprocess.run(["tar", "-xf", archive, "-C", tmp_path], check=True)

    parcels = Parcels(tmp_path)

    layers = {parcel.replica.slot: parcels.files_of(parcel.replica.id) for parcel in parcels.all()}
    assert {slot: (layer / "app/key").read_text() for slot, layer in layers.items()} == {0: "stopped", 1: "live"}
    assert all((layer / "app/deleted").is_char_device() for layer in layers.values())
    (set_aside,) = (tmp_path / SET_ASIDE_DIRECTORY).iterdir()
    assert (set_aside / "app/key").read_text() == "set aside"
