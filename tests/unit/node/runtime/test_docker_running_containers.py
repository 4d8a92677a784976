"""Finding the writers of a volume waits for no container that has nothing to do with it."""

from types import SimpleNamespace

import pytest

from node.runtime.docker.running_containers import running_writers

DATA = {"Name": "data", "Source": "/volumes/data", "RW": True}
LISTING = [
    {"Id": "running", "State": "running", "Mounts": [DATA]},
    {"Id": "paused", "State": "paused", "Mounts": [DATA]},
    {"Id": "started on a full disk", "State": "created", "Mounts": [DATA]},
    {"Id": "exited", "State": "exited", "Mounts": [DATA]},
    {"Id": "reader", "State": "running", "Mounts": [{**DATA, "RW": False}]},
    {"Id": "starting with other files", "State": "created", "Mounts": [{"Source": "/other", "RW": True}]},
    {"Id": "starting without files", "State": "created", "Mounts": None},
]


@pytest.mark.parametrize("source", ["data", "/volumes/data"])
def test_only_possible_writers_are_inspected(source):
    inspected = []

    def inspect_container(container):
        inspected.append(container)
        return {"State": {"Running": container != "exited"}}

    client = SimpleNamespace(containers=lambda **_options: LISTING, inspect_container=inspect_container)

    writers = running_writers(source, client)

    assert [entry["Id"] for entry in writers] == ["running", "paused", "started on a full disk"]
    assert inspected == ["started on a full disk", "exited"]
