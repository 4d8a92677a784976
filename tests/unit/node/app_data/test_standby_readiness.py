"""What a standby reports about the images and binds that it would need."""

import pytest
import trio
import trio.lowlevel

from node.app_data.standby_readiness import GRACE_S, RECHECK_S, StandbyReadiness
from node.cluster.fact_publisher import LocalNode
from node.core.state.observed_state import ObservedTable
from orca.errors import ImageNotFoundError
from orca.model.images.pins import ImagePin, with_pin
from orca.model.spec.service import ImageOrigin, MountKind, MountSpec
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app

PINNED = with_pin(app(), ImagePin(digest="sha256:a", origin=ImageOrigin(fingerprint="a")))


def start_standby(nursery, spec, fetch, data_path):
    world = FailoverWorld.running(spec, schema=5)
    facts = world.observed.nodes[world.group.standbys[0]]
    node = LocalNode(facts, ObservedTable(), None, lambda _facts: None, lambda: None)
    nursery.start_soon(StandbyReadiness(node, lambda: world.state, fetch, data_path).run)
    return node


async def test_download_is_reported_only_if_it_takes_long(nursery, autojump_clock, tmp_path):
    async def fetch(_spec):
        await trio.sleep(GRACE_S * 2)

    node = start_standby(nursery, PINNED, fetch, tmp_path)
    for expected in ({}, {"shop": "web: it is still fetching the image and files"}, {}):
        await trio.sleep(GRACE_S - 1)
        assert node.facts.unready == expected


async def test_finished_download_is_not_reported_while_the_binds_are_checked(
    nursery, autojump_clock, monkeypatch, tmp_path
):
    async def fetch(_spec):
        """The image is there."""

    async def check_slowly(*_):
        await trio.sleep(10)

    monkeypatch.setattr(StandbyReadiness, "_check_binds", check_slowly)
    node = start_standby(nursery, PINNED, fetch, tmp_path)
    await trio.sleep(9)
    assert node.facts.unready == {}


async def test_failing_download_is_reported_sooner(nursery, autojump_clock, tmp_path):
    async def fetch(_spec):
        raise ImageNotFoundError("no such image")

    node = start_standby(nursery, PINNED, fetch, tmp_path)
    await trio.sleep(40)
    assert node.facts.unready == {"shop": "web: no such image"}


async def test_pruned_image_is_reported_until_it_can_be_fetched_again(nursery, autojump_clock, tmp_path):
    async def fetch(_spec):
        if not is_available:
            raise ImageNotFoundError("no such image")

    node = start_standby(nursery, PINNED, fetch, tmp_path)
    for is_available in (True, False, True):
        await trio.sleep(RECHECK_S + 10)
        assert node.facts.unready == ({} if is_available else {"shop": "web: no such image"})


@pytest.mark.parametrize(
    ("source", "fields", "is_ready"),
    [
        ("new/uploads", {}, True),
        ("file/uploads", {}, False),
        ("home", {}, False),
        ("file", {"shared": True}, True),
        ("nfs", {"shared": True}, False),
    ],
)
async def test_bind_that_could_not_be_mounted_is_reported(
    nursery, autojump_clock, monkeypatch, tmp_path, source, fields, is_ready
):
    async def fetch(_spec):
        """The image is there."""

    async def run_inline(call, *arguments, **_options):
        return call(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)  # the virtual clock does not wait for threads
    (tmp_path / "file").touch()
    bind = MountSpec(kind=MountKind.BIND, source=str(tmp_path / source), target="/files", **fields)

    node = start_standby(nursery, app(mounts=(*app().mounts, bind)), fetch, tmp_path / "home/orca")
    await trio.sleep(10)
    assert (bind.source not in node.facts.unready.get("shop", "")) == is_ready
