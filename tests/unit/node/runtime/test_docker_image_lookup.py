"""Replicas that start together share the lookup of their image."""

from types import SimpleNamespace

import trio

from node.runtime.docker.image.durability import ImageDurability
from node.runtime.docker.image.pull_and_build import Images
from orca.model.images.pins import ImagePin
from orca.model.spec.service import PullPolicy


class SlowInventory:
    """Has every image, under an ID that is its digest."""

    def __init__(self):
        self.lookups = []
        self.held = set()

    async def find(self, _image, pin):
        self.lookups.append(pin.digest)
        await trio.sleep(1)
        return SimpleNamespace(id=pin.digest)

    async def hold(self, image):
        self.held.add(image.id)


async def prepare_together(images, digests):
    async with trio.open_nursery() as nursery:
        for digest in digests:
            nursery.start_soon(
                images.prepare, nursery, "app:1", ImagePin(digest=digest), PullPolicy.NEVER, "shop", None
            )


async def test_only_replicas_that_wait_for_a_lookup_share_it(autojump_clock):
    inventory = SlowInventory()
    images = Images(None, None, inventory, ImageDurability(None, None))
    await prepare_together(images, ["sha256:a"] * 8)
    assert len(inventory.lookups) == 1

    await prepare_together(images, ["sha256:a"])
    assert len(inventory.lookups) == 2, "the image may have been pruned in between"


async def test_lookup_does_not_count_for_another_pin_of_the_same_name(autojump_clock):
    inventory = SlowInventory()
    images = Images(None, None, inventory, ImageDurability(None, None))
    await prepare_together(images, ["sha256:a", "sha256:b"] * 2)
    assert inventory.held == {"sha256:a", "sha256:b"}
    for digest in inventory.held:
        assert await images.pinned_id("app:1", ImagePin(digest=digest)) == digest
