"""Remove the images that Orca built or pulled once no retained revision needs them."""

from typing import TYPE_CHECKING, Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from node.workloads.images.retention import needed_images
from orca.errors import OrcaError

if TYPE_CHECKING:
    from node.runtime.docker.image.inventory import ImageInventory

_log = structlog.get_logger("orca.images")
KEPT_MIN_S: Final = 1.0
INTERVAL_MAX_S: Final = 300.0


async def collect_images(replica: ReplicaDriver, inventory: ImageInventory, kept_s: float) -> None:
    """Run until cancelled. An image is removed after it has been unneeded for `kept_s`."""
    kept_s = max(kept_s, KEPT_MIN_S)
    while True:
        await trio.sleep(min(kept_s / 4, INTERVAL_MAX_S))
        try:
            if held := await inventory.held():
                await replica.read_barrier()  # stale or empty state must not be mistaken for "nothing is needed"
                cutoff = trio.current_time() - kept_s
                for image in needed_images(replica.state, held):
                    await inventory.hold(image)
                for released in await inventory.release_unused(held, cutoff):
                    _log.info("released an unused image", image=released)
        except OrcaError as error:
            _log.info("image collection postponed", reason=error.message)
