"""Limit a restore to one volume. Never blocks.

That is a restore of the project that skips every other volume and keeps the code. The other volumes stay as they are,
and the earlier code may not be able to read them.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import running_restore
from consensus.state.records.restores import ReplacedData
from node.app_data.restores.sources import volumes_to_restore
from node.services.restores.release_choice import TO_A_TIME
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName
from orca.model.restores.views import RestoreRequest


def full_volume_id(project: ProjectName, name: str) -> str:
    """Return the ID of a volume that a user has named with or without its project."""
    return name if "/" in name else f"{project}/{name}"


def scoped_request(
    state: ClusterState, project: ProjectName, request: RestoreRequest, replaced: Sequence[ReplacedData]
) -> RestoreRequest:
    """Return `request` with the skipped volumes and the other settings that its `volume` implies. Raises OrcaError.

    `replaced` is the data that the project's restores have replaced, oldest first.
    """
    if request.is_undo and not request.volume and replaced and replaced[-1].volume:
        # That restore left the code alone, so its undo must not revert the deploys that were made after it.
        return replace(request, volume=replaced[-1].volume, keeps_release=True)
    if not request.volume:
        return request
    if request.skip:
        raise InvalidRequestError("--skip applies to a whole project, not to one volume")

    volume = full_volume_id(project, request.volume)
    restorable = sorted({wanted.volume for wanted in volumes_to_restore(state, project)})
    if volume not in restorable:
        names = ", ".join(restorable) or "none"
        raise NotFoundError(
            f"{project} has no volume {volume[:120]!r} that can be restored alone; it has: {names}",
            hint=f"a volume that was removed or renamed returns with its services: `orca restore {project} --at TIME`",
        )

    # Otherwise the services would start on volumes that the failed restore has left half replaced.
    stuck = running_restore(state, project)
    if stuck is not None and stuck.is_stuck and any(source.volume != volume for source in stuck.sources):
        raise ConflictError(
            f"a failed restore of {project} has yet to put other volumes back",
            hint=f"restore the whole project: `orca restore {project} --at TIME`",
        )

    others = tuple(other for other in state.volumes if other.startswith(f"{project}/") and other != volume)
    return replace(request, volume=volume, skip=others, keeps_release=True)


def data_to_undo(replaced: Sequence[ReplacedData], volume: str) -> ReplacedData:
    """Return what the last restore has replaced, or the last restore of `volume` if given. Raises NotFoundError."""
    for data in reversed(replaced):
        # A restore that kept nothing may have been of this volume. Passing over it would undo an earlier one.
        is_of_other_volume = data.volume not in {"", volume}
        has_nothing = not data.sources and not is_of_other_volume
        if not volume or has_nothing or any(source.volume == volume for source in data.sources):
            return data
    raise NotFoundError(f"no restore of the last 7 days has replaced {volume}", hint=TO_A_TIME)
