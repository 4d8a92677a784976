"""A preview's replica has the names of its source, dies first, and reaches no program through a bind."""

import os
import socket
from types import SimpleNamespace

import psutil
import pytest

from node.workloads.preview_replicas import as_preview_of
from orca.model.spec.connectivity import options_of, with_options
from orca.model.spec.service import MountKind, MountSpec
from tests.support.consensus.desired_state import make_spec


def bind(source, target="/conf"):
    return MountSpec(kind=MountKind.BIND, source=str(source), target=target, read_only=True)


async def mounts_of(*mounts):
    return (await as_preview_of("shop", make_spec(mounts=mounts), 0)).mounts


async def test_replica_has_the_name_of_its_original_and_is_killed_first():
    spec = with_options(make_spec("db", project="pr"), oom_score_adj=-900, oom_kill_disable=True)
    spec = await as_preview_of("shop", spec, 1)
    assert spec.aliases == ("shop-db-2", "shop_db_2")
    assert (options_of(spec).oom_score_adj, options_of(spec).oom_kill_disable) == (1000, False)


def make_socket(path):
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)


@pytest.mark.parametrize("make", [os.mkfifo, make_socket])
async def test_bind_with_a_way_to_a_program_is_left_out(tmp_path, monkeypatch, make):
    (tmp_path / "deep").mkdir()
    (tmp_path / "link").symlink_to("/dev/null")
    assert await mounts_of(bind(tmp_path)) == (bind(tmp_path),)

    monkeypatch.chdir(tmp_path)
    make("deep/channel")
    assert await mounts_of(bind(tmp_path), bind(tmp_path / "deep/channel", "/channel")) == ()


async def test_file_system_inside_a_bind_is_read_only_too(tmp_path, monkeypatch):
    points = ("/", tmp_path, tmp_path / "disk", tmp_path / "data", f"{tmp_path}-other")
    monkeypatch.setattr(
        psutil, "disk_partitions", lambda **_: [SimpleNamespace(mountpoint=str(path)) for path in points]
    )
    own = MountSpec(source="data", target="/conf/data")
    assert await mounts_of(bind(tmp_path), own) == (bind(tmp_path), bind(tmp_path / "disk", "/conf/disk"), own)
