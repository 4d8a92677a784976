"""Find the volume that has a path of a service. Never blocks."""

from pathlib import PurePosixPath
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import is_inside
from node.app_data.backups.coverage import specs_in_use
from node.app_data.restores.sources import volumes_to_restore
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, ServiceId
from orca.model.restores.earlier_files import FileQuery
from orca.model.volumes.storage import Volume, volumes_of


class Location(NamedTuple):
    """The path `parts` below the root of `volume`. Other volumes are mounted below it, at `other_volumes`."""

    volume: str
    parts: tuple[str, ...]
    other_volumes: tuple[str, ...] = ()


def locate(state: ClusterState, project: ProjectName, query: FileQuery) -> Location:
    """Return where the path of a service is stored, or else the path of a volume with that name. Raises OrcaError.

    The volume need not exist, because its snapshots and backups outlast it.
    """
    path = PurePosixPath("/" + query.path.lstrip("/"))
    if ".." in path.parts:
        raise InvalidRequestError(f"the path {query.path} contains `..`", hint="write it without")

    full_name = f"{project}/{query.name}"
    service = state.services.get(ServiceId(full_name))
    if service is not None and not query.is_volume:
        mounts = {one.mount.target: one for spec in specs_in_use(service) for one in volumes_of(spec, query.slot)}
        location = _in_mounts(mounts, path)
        if location is not None:
            return _in_outermost_bind(state, project, location)
        if full_name not in state.volumes:
            raise NotFoundError(
                f"{path} is in no volume of {full_name}, and only volumes have snapshots and backups",
                hint=f"its volumes are at: {', '.join(sorted(mounts)) or 'none'}",
            )
    return _in_outermost_bind(state, project, Location(full_name, path.parts[1:]))


def _in_mounts(mounts: dict[str, Volume], path: PurePosixPath) -> Location | None:
    """Return the place of `path` in the innermost of the volumes that are mounted above it."""
    above = [target for target in mounts if path.is_relative_to(target)]
    if not above:
        return None
    target = max(above, key=len)
    below = sorted(other for other in mounts if other != target and PurePosixPath(other).is_relative_to(path))
    return Location(mounts[target].id, path.relative_to(target).parts, tuple(below))


def _in_outermost_bind(state: ClusterState, project: ProjectName, location: Location) -> Location:
    """Return the same place in the bind that contains this one on the host, since only that is stored."""
    record = state.volumes.get(location.volume)
    if record is None:
        return location
    for stored in volumes_to_restore(state, project):
        outer = state.volumes[stored.volume]
        if outer.path != record.path and is_inside(record.path, outer.path):
            between = PurePosixPath(record.path).relative_to(outer.path).parts
            return location._replace(volume=outer.id, parts=(*between, *location.parts))
    return location
