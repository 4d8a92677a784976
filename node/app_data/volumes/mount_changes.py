"""Keep a changed mount from leaving a service with an empty volume in place of its data. Never blocks."""

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import Reservation
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.volumes.sharing import holder_name
from node.app_data.volumes.bind_path_inspection import Findings
from node.runtime.bind_source_inspection import PathInfo
from node.runtime.volume_identity import Fingerprint
from orca.errors import ConflictError
from orca.model.ids import NodeId, display_name
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, local_volumes, pinned_volumes, volumes_of, written_volumes
from orca.model.volumes.use import is_database_volume


def previous_volumes(state: ClusterState, spec: ServiceSpec) -> dict[str, Volume]:
    """Return, by mount target, the volumes that the deployed revision wrote to and `spec` no longer mounts."""
    record = state.services.get(spec.id)
    kept = {volume.id for volume in volumes_of(spec)}
    return {
        volume.mount.target: volume
        for volume in (() if record is None else written_volumes(record.spec))
        if volume.id not in kept and (volume.id in state.volumes or volume.mount.shared)
    }


def without_false_sharing(state: ClusterState, spec: ServiceSpec) -> tuple[ServiceSpec, list[str]]:
    """Remove `shared` from the volumes that Orca itself creates on a node's disk, and return warnings about that."""
    warnings = []
    for volume in volumes_of(spec):
        is_linked = volume.id in state.volumes and state.volumes[volume.id].engine_name
        if not volume.mount.shared or volume.path or is_linked or _has_driver(volume):
            continue
        problem = f"volume {volume.id} is marked shared, but has no network `driver` or `driver_opts`"
        if _is_deployed_as_shared(state, volume):  # its replicas may have left the node that the state remembers
            warnings.append(f"{problem}: a replica that starts on another node finds it empty")
        else:
            mounts = (replace(mount, shared=False) if mount == volume.mount else mount for mount in spec.mounts)
            spec = replace(spec, mounts=tuple(mounts))
            warnings.append(f"{problem}, so it stays on one node; to survive that node, turn on `failover`")
    return spec, warnings


def check_unpinning(state: ClusterState, spec: ServiceSpec, findings: Findings, eligible: Collection[NodeId]) -> None:
    """Raise ConflictError if `spec` would be free to run on `eligible` nodes that do not have its files."""
    name, deployed = display_name(spec.id), state.services.get(spec.id)
    for volume in volumes_of(spec):
        if volume.mount.shared and not _is_deployed_as_shared(state, volume):
            _check_shared(state, volume, findings, eligible)
    for volume in disposed_volumes(state, spec):
        if is_database_volume(spec, volume):
            raise ConflictError(
                f"{name} has a database in volume {volume.label}, and with `data = false` it could start empty on "
                "another node; nothing was changed",
                hint=f"remove that option. {_fresh_start(spec)}",
            )
    if spec.is_global and deployed is not None and not deployed.spec.is_global:
        for volume in local_volumes(spec):
            holders = owners(state.volumes.get(volume.id))
            if holders and not set(eligible) <= set(holders):
                raise ConflictError(
                    f"as a global service, {name} would get an empty volume {volume.label} on every other node; "
                    "nothing was changed",
                    hint=f"keep it replicated. {_fresh_start(spec)}",
                )


def disposed_volumes(state: ClusterState, spec: ServiceSpec) -> list[Volume]:
    """Return the volumes that hold data of the deployed revision, and that `spec` declares disposable."""
    deployed = state.services.get(spec.id)
    pinned = set() if deployed is None else {volume.id for volume in pinned_volumes(deployed.spec)}
    return [
        volume for volume in volumes_of(spec) if not volume.mount.is_data and volume.id in pinned & state.volumes.keys()
    ]


def check_replacements(
    state: ClusterState, spec: ServiceSpec, findings: Findings, chosen: Mapping[str, Reservation]
) -> None:
    """Raise ConflictError if `spec` mounts something empty where it had data. `chosen` has the nodes of new binds.

    A new name for a named volume is how Compose users ask for an empty one, so only a database is kept from that.
    """
    previous = previous_volumes(state, spec)
    for volume in volumes_of(spec):
        old, record = previous.get(volume.mount.target), state.volumes.get(volume.id)
        if old is None or not volume.mount.is_data or owners(record):
            continue
        if volume.path:
            nodes = (volume.id in chosen and chosen[volume.id].nodes) or findings
            if any(_path_info(findings, node, volume).has_data for node in nodes):
                continue
            new = f"{volume.path}, which is empty or does not exist"
            hint = f"correct the path, or stop the service and copy its files to {volume.path}"
        else:
            is_renamed = old.kind is volume.kind is VolumeKind.NAMED and not is_database_volume(spec, volume)
            if is_renamed or _has_driver(volume) or (record is not None and record.locations):
                continue
            if record is not None and record.engine_name and volume.mount.shared:
                continue  # an external volume on shared storage has no locations
            new, hint = (
                f"the empty volume {volume.id}",
                f"keep the data by mounting `{old.mount.source}:{old.mount.target}`",
            )
        raise ConflictError(
            f"{display_name(spec.id)} has volume {old.label} at {old.mount.target}, and this deploy would replace it "
            f"with {new}; nothing was changed",
            hint=f"{hint}. {_fresh_start(spec)}",
        )


def _check_shared(state: ClusterState, volume: Volume, findings: Findings, eligible: Collection[NodeId]) -> None:
    record = state.volumes.get(volume.id)
    holders = owners(record)
    if volume.path:
        paths = [_path_info(findings, node, volume) for node in findings if node in eligible or node in holders]
        if not holders:  # no replica starts where a shared path is missing
            is_shared = len({path.has_data for path in paths if path.exists}) <= 1
        else:
            marks = [Fingerprint.parse(path.fingerprint) for path in paths]
            is_same = len({(mark.inode, mark.birth_ns, mark.is_empty) for mark in marks}) == 1
            is_shared = is_same and (paths[0].has_data or all(node in findings for node in holders))
    else:
        has_same_options = any(old.mount.options == volume.mount.options for old in _deployed_mounts(state, volume))
        is_bound = volume.mount.options is not None and volume.mount.options.bound_path
        is_shared = not holders or (_has_driver(volume) and has_same_options and not is_bound)
    if not is_shared:
        names = ", ".join(holder_name(state, record, node) for node in holders) if record and holders else "some nodes"
        raise ConflictError(
            f"volume {volume.label} cannot be shared: its files are only on {names}, and `shared` copies nothing; "
            "nothing was changed",
            hint="keep the mount local and turn on `failover`; or stop the service, copy the files to a network file "
            "system that every node mounts, and use that under a new path or volume name",
        )


def _fresh_start(spec: ServiceSpec) -> str:
    return (
        f"Only if it should start without its data, run `orca rm {display_name(spec.id)}` first, which deletes no files"
    )


def _path_info(findings: Findings, node: NodeId, volume: Volume) -> PathInfo:
    return findings.get(node, {}).get(volume.path, PathInfo())


def _has_driver(volume: Volume) -> bool:
    options = volume.mount.options
    return options is not None and (options.driver not in {"", "local"} or bool(options.driver_options))


def _deployed_mounts(state: ClusterState, volume: Volume) -> Iterator[Volume]:
    for record in state.services.values():
        if record.spec.project == volume.project:
            yield from (mounted for mounted in volumes_of(record.spec) if mounted.id == volume.id)


def _is_deployed_as_shared(state: ClusterState, volume: Volume) -> bool:
    return any(mounted.mount.shared for mounted in _deployed_mounts(state, volume))
