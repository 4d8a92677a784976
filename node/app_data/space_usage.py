"""Measure the volumes on this node, and name the largest for the alerts about its disk and its pool."""

from collections.abc import Mapping
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from node.app_data.pool.context import PoolContext
from node.app_data.pool.set_aside import entry_name
from node.app_data.volumes.transfer.local_volumes import disk_usage
from node.app_data.volumes.volume_inventory import SIZES_S, InventoryRequest, list_local_volumes
from orca.model.events import VolumeSize
from orca.model.ids import ProjectName
from orca.model.units import format_bytes

NAMED_MAX: Final = 3


async def largest_volumes(shared: PoolContext, *, only_pooled: bool) -> tuple[str, VolumeSize | None]:
    """Measure this node's volumes and its standby copies, and describe the largest. This takes a limited time."""
    return describe_largest(shared.transfers.state, await volume_sizes(shared, SIZES_S, only_pooled=only_pooled))


async def volume_sizes(shared: PoolContext, within_s: float, *, only_pooled: bool = False) -> dict[str, int | None]:
    """Return the sizes of this node's volumes and standby copies. Each kind gets `within_s` to be measured."""
    sizes: dict[str, int | None] = {}
    if not only_pooled:
        found = await list_local_volumes(shared.transfers, InventoryRequest(), within_s)
        sizes = {name: volume.size_bytes for name, volume in found.items()}

    pooled = {}
    for store in shared.stores.values():
        record = store.record
        directory = store.live if record.has_live or record.newest is None else store.path_of(record.newest)
        for volume in record.group.volumes:
            if not record.has_live or sizes.get(volume.id) is None:
                pooled[volume.id] = directory / entry_name(volume)
    sizes |= dict.fromkeys(pooled)
    with trio.move_on_after(within_s):
        for name, path in pooled.items():
            sizes[name] = await disk_usage(path)
    return sizes


def describe_largest(state: ClusterState, sizes: Mapping[str, int | None]) -> tuple[str, VolumeSize | None]:
    """Return a text such as `largest volumes: shop/db 2.0 GiB`, and the first volume, if any is known to have data."""
    ranked = sorted(((size, name) for name, size in sizes.items() if size), reverse=True)
    parts = []
    for size, name in ranked[:NAMED_MAX]:
        preview = state.project_copies.get(ProjectName(name.partition("/")[0]))
        origin = "" if preview is None else f" (in a preview of {preview.source})"
        parts.append(f"{name} {format_bytes(size)}{origin}")
    if not parts:
        return "", None
    which = "largest measured volumes" if None in sizes.values() else "largest volumes"
    size, name = ranked[0]
    return f"{which}: {', '.join(parts)}", VolumeSize(name=name, size_bytes=size)
