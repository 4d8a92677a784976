"""Turn increments from a standby's journal into the stream of one snapshot."""

import zlib
from collections.abc import Awaitable, Callable

from node.app_data.pool import subvolumes
from node.app_data.pool.member_store import MemberStore
from node.app_data.replication.messages import Increment
from node.app_data.replication.patches.stream import patched_stream
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.errors import ConflictError


async def stream_of(store: MemberStore, increments: tuple[Increment, ...], name: str) -> Callable[[], Awaitable[bytes]]:
    """Return the source of the chunks for a snapshot's one increment, or for a series of patches.

    Patches create the snapshot `name`. Raises ConflictError.
    """
    try:
        streams = [zlib.decompress(increment.stream) for increment in increments]
    except zlib.error as error:
        raise ConflictError(f"its stream is invalid: {error}") from error

    if increments[0].snapshot.is_patch:
        parent = await on_disk(subvolumes.describe, store.path_of(increments[0].parent))
        streams = [patched_stream(name, parent.received_id or parent.id, streams, store.record.group.mount)]
    chunks = iter(streams)

    async def next_chunk() -> bytes:
        return next(chunks, b"")

    return next_chunk
