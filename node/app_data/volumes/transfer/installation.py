"""Turn staged copies into this node's volumes."""

from collections.abc import Sequence

from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.app_data.volumes.transfer.messages import Part, Storage


async def install_copies(
    context: TransferContext, volumes: Sequence[VolumeRef], parts: Sequence[Part], directory: str, generation: str
) -> dict[str, str]:
    """Install the copies durably and return the volumes' fingerprints. Raises OrcaError; can be repeated."""
    refs = {one.id: one for one in volumes}
    for part in parts:
        volume = await context.volumes.create(refs[part.volume], part.storage)
        await on_disk(volume.directory.install, directory, generation, file=part.file)
    # A nested bind has no part of its own, and neither has a volume that no replica ever created.
    kinds = {one.id: Storage.BIND for one in volumes if one.path} | {one.volume: one.storage for one in reversed(parts)}
    return {one.id: await context.volumes.fingerprint(one, kinds[one.id]) if one.id in kinds else "" for one in volumes}
