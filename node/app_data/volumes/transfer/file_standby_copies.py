"""Check that a standby's copies are what its manifest says, and keep an empty one from replacing a good one."""

from collections.abc import Collection, Sequence

from consensus.state.records.volume_transfers import FileStandbyRecord, Transfer
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.file_standby_manifest import Copy
from node.app_data.volumes.transfer.local_volumes import LocalVolume, on_disk
from node.app_data.volumes.transfer.messages import Part
from node.runtime.volume_directory import VolumeDirectory
from orca.errors import ConflictError


async def seal_copy(volumes: Sequence[LocalVolume], standby: str, copy: Copy) -> None:
    """Mark each part as belonging to `copy`. Raises ConflictError."""
    for volume in volumes:
        await on_disk(volume.directory.seal, standby, copy.generation, copy.seal)


async def is_intact(context: TransferContext, transfer: Transfer, standby: str, copy: Copy) -> bool:
    """Return whether no part of `copy` has been deleted, emptied or replaced. Raises OrcaError if that is unknown."""
    for part in copy.parts:
        directory = await _directory(context, transfer, part)
        if directory is None or not await on_disk(directory.has_copy, standby, copy.generation, copy.seal):
            return False
    return True


async def check_not_emptied(
    context: TransferContext, standby: FileStandbyRecord, old: Copy, new: Copy, identified: Collection[str]
) -> None:
    """Raise ConflictError if `new` lacks all files of a volume that the source has not `identified`.

    The source cannot identify a volume whose fingerprint has no marks, as that of an older release.
    """

    async def filled(copy: Copy) -> set[str]:
        return {
            part.volume
            for part in copy.parts
            if part.volume not in identified and (directory := await _directory(context, standby, part)) is not None
            if await on_disk(directory.copy_has_data, standby.id, copy.generation)
        }

    if emptied := sorted(await filled(old) - await filled(new)):
        raise ConflictError(
            f"volume {emptied[0]} is missing or empty on {standby.source_name}, so the standby keeps its last copy; "
            f"promote it, or discard it with `orca volume standby {emptied[0]} --off`"
        )


async def main_volume(
    context: TransferContext, standby: FileStandbyRecord, copy: Copy, sizes_bytes: Sequence[int]
) -> str:
    """Return the largest volume that has files in `copy`; empty if none has. `sizes_bytes` are those of its parts."""
    for _, part in sorted(zip(sizes_bytes, copy.parts, strict=True), key=lambda pair: -pair[0]):
        directory = await _directory(context, standby, part)
        if directory is not None and await on_disk(directory.copy_has_data, standby.id, copy.generation):
            return part.volume
    return ""


async def _directory(context: TransferContext, transfer: Transfer, part: Part) -> VolumeDirectory | None:
    found = [one for ref in transfer.volumes if ref.id == part.volume for one in await context.volumes.find(ref)]
    return next((one.directory for one in found if one.storage is part.storage), None)
