"""Delete the volumes of a project whose services are gone."""

from collections.abc import Collection
from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.progress import Report, SpecWarning
from orca.commands.volumes import POLL_S, is_cleaned_up, wait_for_volume
from orca.errors import ConflictError, OrcaError
from orca.model.ids import ProjectName, split_service_id
from orca.model.volumes.views import VolumeRequest, VolumeView

DELETION_S_MAX: Final = 60.0
_RELEASE_S_MAX: Final = 10.0


class VolumeFailure(msgspec.Struct, frozen=True, kw_only=True):
    """A volume that should have been deleted, and why that has not happened."""

    volume: str
    reason: str


def is_deletable(volume: VolumeView, project: ProjectName) -> bool:
    """Return whether Orca created `volume` for `project`. That excludes host paths and volumes with an exact name."""
    return volume.project == project and not volume.path and not volume.docker_name


async def delete_volumes(
    client: NodeClient, project: ProjectName, report: Report, timeout_s: float | None
) -> tuple[tuple[str, ...], tuple[VolumeFailure, ...]]:
    """Delete the deletable volumes with their standbys and set-aside data. Return those that are gone, and the rest.

    Raises OrcaError only if nothing was attempted.
    """
    await _wait_until_released(client, project)
    listed = await client.about_volumes.list(has_sizes=True)
    for node in listed.unreachable:
        report(SpecWarning(text=f"{node} did not respond, so it may keep volumes that only it knows of"))
    volumes = {volume.id: volume for volume in listed.volumes if is_deletable(volume, project)}
    reasons: dict[str, str] = {}
    for volume in volumes.values():
        try:
            await _request_deletion(client, volume, volumes.keys())
        except OrcaError as error:
            reasons[volume.id] = error.message
    deadline = trio.current_time() + (DELETION_S_MAX if timeout_s is None else timeout_s)
    for volume in volumes.values():
        try:
            if volume.id not in reasons:
                await _wait_until_deleted(client, volume, deadline)
        except OrcaError as error:
            reasons[volume.id] = error.message
    failures = tuple(VolumeFailure(volume=name, reason=reason) for name, reason in sorted(reasons.items()))
    return tuple(name for name in volumes if name not in reasons), failures


async def _wait_until_released(client: NodeClient, project: ProjectName) -> None:
    """A volume counts as in use until the leader has dropped its stopped replicas."""
    with trio.move_on_after(_RELEASE_S_MAX):
        while True:
            replicas = (await client.allocations()).allocations
            if all(split_service_id(replica.service)[0] != project for replica in replicas):
                return
            await trio.sleep(POLL_S)


async def _current(client: NodeClient, volume: VolumeView, *, asks_nodes: bool = False) -> VolumeView | None:
    return next(iter((await client.about_volumes.list(volume=volume.id, has_sizes=asks_nodes)).volumes), None)


async def _request_deletion(client: NodeClient, volume: VolumeView, deletable: Collection[str]) -> None:
    calls = client.about_volumes
    # A standby goes only with the volume itself. If that is in use, the node rejects its removal and says why.
    while (latest := await _current(client, volume)) and latest.standby and latest.is_orphan:
        if kept := [name for name in latest.standby.volumes if name not in deletable]:
            raise ConflictError(
                f"its file standby on {latest.standby.target} also has a copy of {kept[0]}, which is kept"
            )
        await calls.change(volume.project, volume.name, "standby/remove", VolumeRequest(source=latest.standby.source))
    reply = await calls.remove(volume.project, volume.name)
    if reply.volume is not None and any(leftover.path for leftover in reply.volume.leftovers):
        await calls.remove(volume.project, volume.name, is_set_aside=True)


async def _wait_until_deleted(client: NodeClient, volume: VolumeView, deadline: float) -> None:
    """Raise OrcaError unless the nodes have deleted the data by `deadline`."""
    if (latest := await _current(client, volume)) is not None:
        await wait_for_volume(client, latest, is_cleaned_up, max(0.0, deadline - trio.current_time()))
    if (left := await _current(client, volume, asks_nodes=True)) is None:
        return
    reasons = [
        f"{leftover.node_name} cannot delete it: {leftover.failure}"
        if leftover.failure
        else f"{leftover.node_name} has yet to delete it"
        for leftover in left.leftovers
    ]
    reasons += [f"{location.node_name} still has it" for location in left.locations]
    obstacle = ", and ".join(dict.fromkeys(reasons)) or "a service mounts it again"
    raise OrcaError(f"its deletion has begun, but {obstacle}")
