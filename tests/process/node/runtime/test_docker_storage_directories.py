"""Where an engine keeps its data, and the metrics of those disks."""

import socket
from pathlib import Path

import pytest

from node.monitoring.timeseries.metric_sources import engine_disk_metrics
from node.runtime.docker.engine import storage_directories as module
from node.runtime.docker.engine.storage_directories import storage_directories

CLASSIC = {"DockerRootDir": "/data/docker", "DriverStatus": [["Backing Filesystem", "extfs"]]}
SNAPSHOTTER = CLASSIC | {"DriverStatus": [["driver-type", "io.containerd.snapshotter.v1"]]}


@pytest.fixture
def containerd(tmp_path, monkeypatch):
    """This process as a containerd with its root in `tmp_path`, and the address of its socket."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(module, "_DEFAULT_ADDRESS", "missing.sock")
    database = tmp_path / "moved/io.containerd.metadata.v1.bolt/meta.db"
    database.parent.mkdir(parents=True)
    with database.open("w"), socket.socket(socket.AF_UNIX) as listener:
        listener.bind("containerd.sock")
        listener.listen()
        yield {"Containerd": {"Address": "containerd.sock"}}


def test_root_of_containerd_counts_only_if_it_has_the_images(containerd, tmp_path):
    assert storage_directories(SNAPSHOTTER | containerd) == ("/data/docker", str(tmp_path / "moved"))
    assert storage_directories(CLASSIC | containerd) == ("/data/docker",)
    assert storage_directories({}) == ()


@pytest.mark.usefixtures("containerd")
def test_default_root_is_assumed_only_for_the_systems_containerd():
    assert storage_directories(SNAPSHOTTER) == ("/data/docker", "/var/lib/containerd")
    assert storage_directories(SNAPSHOTTER | {"Containerd": {"Address": "rootless.sock"}}) == ("/data/docker",)


def test_only_another_disk_has_metrics_of_its_own(tmp_path):
    assert engine_disk_metrics(tmp_path, (str(tmp_path / "missing"), str(tmp_path.parent))) == {}
    metrics = engine_disk_metrics(Path("/proc"), ("/proc/sys", str(tmp_path)))
    assert 0 < metrics["engine_disk_free_share"] <= 1
