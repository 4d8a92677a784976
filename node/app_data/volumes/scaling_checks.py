"""Check what data the additional replicas of a deploy or a scale command would get. No I/O."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import owners
from consensus.state.queries.volumes.sharing import (
    Sharing,
    common_volumes,
    describe_split,
    holder_name,
    homes_of,
    sharing_of,
    split_warnings,
)
from orca.errors import ConflictError
from orca.model.ids import display_name
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, pinned_volumes, written_volumes

_ONE_PER_NODE = "`placement.replicas_per_node_max = 1` (Compose: `deploy.placement.max_replicas_per_node: 1`)"


def review_scaling(state: ClusterState, spec: ServiceSpec, before: int, after: int) -> tuple[str, ...]:
    """Return warnings about going from `before` to `after` replicas of `spec`.

    Raises ConflictError if a replica would open a database twice, or could not run where its files are.
    """
    warnings = tuple(split_warnings(state, spec))
    if after <= 1 or spec.is_global:
        return warnings
    common = common_volumes(state, spec)
    if common:
        _check_other_data(state, spec, common, before, after)
    deployed = state.services.get(spec.id)
    known = set() if deployed is None else {volume.id for volume in written_volumes(deployed.spec)}
    if after <= before and all(volume.id in known for volume in written_volumes(spec)):
        return warnings
    _check_database(state, spec, after)
    if common:
        _check_fits_one_node(spec, common[0], after)
    return (*warnings, *_data_warnings(spec, common))


def _check_database(state: ClusterState, spec: ServiceSpec, replicas: int) -> None:
    for volume in written_volumes(spec):
        if sharing_of(state, spec, volume) is Sharing.EXCLUSIVE:
            raise ConflictError(
                f"{display_name(spec.id)} cannot have {replicas} replicas: it keeps a database in volume "
                f"{volume.label}, and a second server would corrupt those files or start empty; nothing was changed",
                hint="keep one replica, and protect it with `failover`, or with `postgres` if it is Postgres. Only for "
                f"servers that replicate among themselves, {_ONE_PER_NODE} gives each an empty local volume",
            )


def _check_fits_one_node(spec: ServiceSpec, volume: Volume, replicas: int) -> None:
    port = next((port.host_port for port in spec.ports if port.host_port is not None), None)
    limit = spec.placement.copies_per_node_max
    if port is not None:
        obstacle, hint = f"only one can publish port {port}", "replace the host port with a domain or `ingress.tcp`"
    elif limit is not None and limit < replicas:
        obstacle, hint = f"its placement allows only {limit}", "remove the limit on replicas per node"
    else:
        return
    raise ConflictError(
        f"the {replicas} replicas of {display_name(spec.id)} must all run on the node with volume {volume.label}, "
        f"where {obstacle}; nothing was changed",
        hint=hint,
    )


def _check_other_data(state: ClusterState, spec: ServiceSpec, common: list[Volume], before: int, after: int) -> None:
    """Reject the change if a replica that is to join the `common` volumes has older data on another node."""
    homes = [home for volume in (*common, *pinned_volumes(spec)) for home in homes_of(state, spec, volume)]
    has_new_volume = not all(homes_of(state, spec, volume) for volume in common)
    for slot in range(0 if has_new_volume else max(1, before), after) if homes else ():
        for volume in pinned_volumes(spec, slot):
            own = next((home for home in homes_of(state, spec, volume) if home.slot == slot), None)
            if own is None or own.node == homes[0].node:
                continue
            record = state.volumes[volume.id]
            removal = f"scale down to {slot}, save its files, and delete it with `orca volume rm {volume.id}`"
            raise ConflictError(
                f"{display_name(spec.id)}.{slot + 1} would not see the files of the other replicas: it has its own "
                f"volume {volume.label} on {holder_name(state, record, own.node)}; nothing was changed",
                hint=describe_split(state, record)[1] if len(owners(record)) > 1 else removal,
            )


def _data_warnings(spec: ServiceSpec, common: list[Volume]) -> Iterator[str]:
    name = display_name(spec.id)
    if common:
        targets = ", ".join(volume.mount.target for volume in common)
        yield f"all replicas of {name} run on one node and write to the same files in {targets}"
    if separate := [volume for volume in pinned_volumes(spec) if volume not in common]:
        targets = ", ".join(volume.mount.target for volume in separate)
        text = f"{name} keeps data in {targets}, which is not replicated: new replicas get their own empty data"
        if any(volume.kind is not VolumeKind.IMAGE for volume in separate) and spec.placement.copies_per_node_max != 1:
            text += ", except that replicas on one node write to the same files (unsafe for a database)"
        yield text
