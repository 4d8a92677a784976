"""Find volumes by name, and wait for moves, standby refreshes and removals."""

import math
from collections.abc import Callable
from typing import Final

import trio

from orca.client.api import NodeClient
from orca.commands.ambiguous_names import narrow
from orca.errors import AmbiguousNameError, NodeUnreachableError, NotFoundError
from orca.model.volumes.views import MovePhase, VolumeMoveView, VolumesReply, VolumeView

POLL_S: Final = 0.2
CLEANUP_S: Final = 5.0
"""A node that is down, or has much to delete, cleans up later."""


def resolve_volume(name: str, listed: VolumesReply) -> VolumeView:
    """Find a volume by `PROJECT/NAME`, or by its name, host path or Docker name if that is unique."""
    found = [one for one in listed.volumes if one.id == name] or [
        one for one in listed.volumes if name and name in {one.name, one.path, one.docker_name}
    ]
    found = narrow(found, lambda volume: volume.id)
    if len(found) > 1:
        raise AmbiguousNameError(f"{name!r} matches several volumes: {', '.join(one.id for one in found)}")
    if not found:
        present = ", ".join(one.id for one in listed.volumes[:20]) or "none"
        raise NotFoundError(f"volume {name[:120]!r} not found; available volumes: {present}")
    return found[0]


async def find_volume(client: NodeClient, name: str) -> VolumeView:
    """Like `resolve_volume`. The nodes are asked only if the cluster state does not have the name."""
    try:
        return resolve_volume(name, await client.about_volumes.list())
    except NotFoundError:
        return resolve_volume(name, await client.about_volumes.list(has_sizes=True))


async def wait_for_volume(
    client: NodeClient, volume: VolumeView, is_done: Callable[[VolumeView | None], bool], timeout_s: float
) -> VolumeView | None:
    """Poll until `is_done` or the timeout, and return the last view; None once nothing is left of the volume."""
    latest: VolumeView | None = volume
    with trio.move_on_after(timeout_s):
        while not is_done(latest):
            await trio.sleep(POLL_S)
            try:
                latest = next(iter((await client.about_volumes.list(volume=volume.id)).volumes), None)
            except NodeUnreachableError as error:
                hint = f"the change continues without this command; check it with `orca volume inspect {volume.id}`"
                raise NodeUnreachableError(error.message, hint=hint) from error
    return latest


async def wait_for_move(
    client: NodeClient,
    volume: VolumeView,
    on_progress: Callable[[VolumeMoveView], None],
    timeout_s: float,
    health_s: float,
) -> VolumeView:
    """Wait until the volume's move has ended and its live nodes have cleaned up.

    Gives up after `timeout_s`, or when the replicas have been starting on the target for `health_s`.
    """
    assert volume.move is not None, "the move has begun"
    wanted, give_up_at = volume.move, math.inf

    def is_over(latest: VolumeView | None) -> bool:
        nonlocal give_up_at
        move = None if latest is None else latest.move
        if move is not None and move.id == wanted.id and not move.phase.is_over:
            on_progress(move)
            if move.phase is MovePhase.STARTING:
                give_up_at = min(give_up_at, trio.current_time() + health_s)
            return trio.current_time() > give_up_at
        return True

    latest = await wait_for_volume(client, volume, is_over, timeout_s)
    if latest is None or latest.move is None or latest.move.id != wanted.id:
        raise NotFoundError(f"another change of volume {volume.id} has replaced this move; see `orca volume inspect`")
    if latest.move.phase.is_over and not wanted.is_promotion:
        return await wait_for_volume(client, latest, is_cleaned_up, CLEANUP_S) or latest
    return latest


def is_cleaned_up(volume: VolumeView | None) -> bool:
    """Return whether every node has deleted or set aside its old data, or has failed to."""
    return volume is None or all(one.path or one.failure for one in volume.leftovers)
