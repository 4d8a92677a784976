"""Confine the specs of a deploy to their previews, and say what that has changed. No I/O."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.previews import PreviewEntry
from consensus.state.queries.previews.specs import confined
from consensus.state.queries.previews.status import deploy_obstacle, has_failed, preview_after, preview_conflict
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.records.previews import PreviewRecord
from consensus.state.records.services import ServiceRecord
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.views import HISTORY_SETTING
from orca.model.ids import ProjectName, display_name, service_id
from orca.model.previews import Allowance, CopyRequest
from orca.model.sources.bundle_labels import bundle_labels, with_bundle_labels, with_private_copies
from orca.model.sources.sent_files import files_labels
from orca.model.spec.connectivity import definition_of, network_of, options_of
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, MountKind, ServiceSpec, WasmModule
from orca.model.units import WallMs
from orca.model.volumes.storage import Volume, is_socket_directory, volumes_of


class PreparedDeploy(NamedTuple):
    """A deploy whose specs are confined, and the `entry` that creates or changes a preview.

    The entry of a new preview has sources, which are empty until `with_data` has looked for them.
    """

    request: DeployRequest
    entry: PreviewEntry | None = None
    warnings: tuple[str, ...] = ()


def prepare_deploy(state: ClusterState, request: DeployRequest, now_ms: WallMs) -> PreparedDeploy:
    """Return the deploy as its previews may run it. Raises OrcaError."""
    projects = sorted({spec.project for spec in request.specs})
    previews = {project: state.project_copies[project] for project in projects if project in state.project_copies}
    entry = None
    if request.copy is not None:
        entry = _checked_entry(state, projects, request.copy, now_ms)
        previews[entry.project] = preview_after(state, entry)
    if not previews:
        return PreparedDeploy(request)

    is_given_data = entry is not None and entry.sources is not None
    specs = list(request.specs)
    warnings: list[str] = []
    for project, preview in previews.items():
        for index, given in enumerate(specs):
            if given.project == project:
                specs[index] = _with_own_files(state, given)
        names = _volume_names(state, preview, [spec for spec in specs if spec.project == project])
        for index, given in enumerate(specs):
            if given.project == project:
                specs[index] = _beside_host_files(state, confined(given, preview, names), preview)
                if not is_run(given):
                    warnings += _differences(given, specs[index], preview)

        own_specs = [spec for spec in specs if spec.project == project]
        if reason := deploy_obstacle(state, project, own_specs, is_given_data=is_given_data):
            raise ConflictError(reason, hint="nothing was changed")

    asks_for_data = request.copy is not None and request.copy.source is not None
    if entry is not None and asks_for_data and not is_given_data:
        warnings.append(f"{entry.project} keeps the data that it has; {_refresh_advice(entry.project)}")

    confined_ids = {spec.id for spec in specs if spec.project in previews}
    host_binds = {service: binds for service, binds in request.host_binds.items() if service not in confined_ids}
    return PreparedDeploy(replace(request, specs=tuple(specs), host_binds=host_binds), entry, tuple(warnings))


def _with_own_files(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Give `spec` bundles for its host files. It keeps the writable ones that it has, if this deploy lacks them."""
    record = state.services.get(spec.id)
    deployed = () if record is None else record.spec.mounts
    bundles = {mount.target: mount.content for mount in deployed if mount.content and not mount.read_only}
    binds = {volume.mount.target for volume in volumes_of(spec) if volume.path} - files_labels(spec).keys()
    kept = {target: bundle for target, bundle in bundles.items() if target in binds}
    labelled = with_bundle_labels(spec, kept | bundle_labels(spec))
    return with_private_copies(labelled)


def _beside_host_files(state: ClusterState, spec: ServiceSpec, preview: PreviewRecord) -> ServiceSpec:
    """Place a service that reads files of its host where the source's service has them."""
    placed = state.allocation_table.of_service(service_id(preview.source, spec.name)).values()
    nodes = sorted({allocation.node for allocation in placed})
    if not nodes or spec.placement.node or not any(volume.path for volume in volumes_of(spec)):
        return spec
    constraints = dict.fromkeys((*spec.placement.constraints, f"id in ({', '.join(nodes)})"))
    return replace(spec, placement=replace(spec.placement, constraints=tuple(constraints)))


def _refresh_advice(project: ProjectName) -> str:
    return f"for other data, delete the preview with `orca down {project} --volumes` and deploy again"


def _checked_entry(
    state: ClusterState, projects: Sequence[ProjectName], asked: CopyRequest, now_ms: WallMs
) -> PreviewEntry:
    """Return the entry that creates the preview that is `asked` for, or changes its settings. Raises OrcaError."""
    if len(projects) != 1:
        raise InvalidRequestError(f"a preview is one project, but this deploy has {len(projects)}")
    if asked.at_ms is not None and asked.source is None:
        raise InvalidRequestError("--data-at needs --data-from")

    project = projects[0]
    preview = state.project_copies.get(project)
    source = asked.source or (None if preview is None else preview.source)
    if source is None:
        raise InvalidRequestError(
            f"{project} is not a preview, so it cannot expire, have a budget or be allowed anything",
            hint="create one with --data-from",
        )

    # Nothing has run in a preview that failed, so it may start over. Any other would lose what was written to it.
    is_new = preview is None or (asked.source is not None and has_failed(state, project))
    is_other_data = preview is not None and (source != preview.source or asked.at_ms not in {None, preview.asked_at_ms})
    if is_other_data and not is_new:
        raise ConflictError(f"{project} already has other data; nothing was changed", hint=_refresh_advice(project))

    group = state.failover.get(source)
    entry = PreviewEntry(
        project=project,
        source=source,
        allows=asked.allows,
        expires_at_ms=None if asked.expires_s is None else WallMs(now_ms + round(asked.expires_s * 1000)),
        asked_at_ms=asked.at_ms,
        sources=() if is_new else None,
        pool_node=group.owner if is_new and group is not None and group.volumes else None,
        budget_bytes=asked.budget_bytes,
    )

    if reason := preview_conflict(state, entry):
        raise ConflictError(reason, hint="nothing was changed")
    check_budget(preview_after(state, entry), entry)
    if is_new and not services_of(state, source):
        raise NotFoundError(f"there is no project {source[:80]!r} to copy", hint="see `orca ls`")
    return entry


def check_budget(preview: PreviewRecord, entry: PreviewEntry) -> None:
    """Raise ConflictError if `entry` sets a budget that nothing would enforce."""
    if entry.budget_bytes is not None and preview.pool_node is None:
        raise ConflictError(
            f"{entry.project} cannot have a budget, because its data does not come from a snapshot in a pool",
            hint=f"leave out --budget, or deploy {entry.source} with {HISTORY_SETTING} and copy it again",
        )


def _volume_names(state: ClusterState, preview: PreviewRecord, specs: Sequence[ServiceSpec]) -> dict[str, str]:
    """Return, by path, the name of the volume that replaces each host directory that `specs` write to."""
    binds: list[tuple[ServiceSpec, Volume]] = []
    for spec in specs:
        binds += ((spec, volume) for volume in volumes_of(spec) if volume.path)
    written_paths = {bind.path for _, bind in binds if not bind.mount.read_only}

    # A checkout may be at any path, so a bind gets the name of the volume that is deployed at the same target.
    # The preview's own volumes come first, or a later deploy could leave its data behind under another name.
    deployed: dict[str, Volume] = {}
    for spec, bind in binds:
        _add_deployed_volume(deployed, state.services.get(spec.id), bind)
    for spec, bind in binds:
        _add_deployed_volume(deployed, state.services.get(service_id(preview.source, spec.name)), bind)

    names = {}
    for spec, bind in binds:
        if bind.path in written_paths or not preview.keeps_binds:
            _check_not_nested(spec, bind, written_paths)
        volume = deployed.get(bind.path, bind)
        is_data = bind.path in written_paths or volume.id in preview.volumes
        if is_data and not _is_file(state, volume):
            names[bind.path] = volume.name

    for spec in specs:
        for mount in filter(is_socket_directory, spec.mounts):
            names[mount.source] = "-".join(filter(str.isalnum, mount.source.split("/")))
    return names


def _add_deployed_volume(deployed: dict[str, Volume], service: ServiceRecord | None, bind: Volume) -> None:
    """Add the volume that `service` mounts at the target of `bind`, unless that path already has one."""
    if service is None:
        return
    for volume in volumes_of(service.spec):
        if volume.mount.target == bind.mount.target:
            deployed.setdefault(bind.path, volume)


def _check_not_nested(spec: ServiceSpec, bind: Volume, written_paths: set[str]) -> None:
    outer_paths = [path for path in sorted(written_paths) if path != bind.path and is_inside(bind.path, path)]
    if outer_paths:
        raise ConflictError(
            f"{display_name(spec.id)} mounts {bind.path}, which is inside the mounted {outer_paths[0]}; in a preview "
            "each becomes a volume, and they would no longer share their files",
            hint="mount only the outer directory; nothing was changed",
        )


def _is_file(state: ClusterState, volume: Volume) -> bool:
    record = state.volumes.get(volume.id)
    return record is not None and any(location.fingerprint.startswith("file:") for location in record.locations)


def _differences(given: ServiceSpec, spec: ServiceSpec, preview: PreviewRecord) -> Iterator[str]:
    """Yield warnings about what `given` asks for and its confined `spec` lacks, apart from what every preview lacks."""
    name = display_name(spec.id)
    if lost := _lost_settings(given, spec):
        yield f"{name} is in a preview, and runs without {', '.join(lost)}"
    if given.ports != spec.ports and not spec.routes:
        yield f"{name} has no domain; give it one, or reach it with `orca forward {name} {given.ports[0].port}`"
    if spec.schedule is not None and Allowance.SCHEDULES not in preview.allows:
        yield f"{name} is in a preview, and runs only with `orca run`, unless you deploy with `--allow schedules`"


def _lost_settings(given: ServiceSpec, spec: ServiceSpec) -> list[str]:
    targets = {mount.target for mount in spec.mounts}
    binds = (mount for mount in given.mounts if mount.kind is MountKind.BIND and mount.target not in targets)
    lost = [f"the bind mount of {mount.source}" for mount in binds]

    lost += [f"host port {port.host_port}" for port in given.ports if port.host_port is not None]
    lost += [f"ingress port {port.listen}" for port in (*given.ingress.tcp, *given.ingress.udp)]
    shared_names = (definition_of(given, network).name for network in given.networks)
    lost += [f"the shared network {name}" for name in shared_names if name]
    if network_of(given).mode != network_of(spec).mode:
        lost.append(f"network mode {network_of(given).mode}")

    asked = options_of(given)
    granted = options_of(spec)
    lost += [f"`{key}`" for key in asked.__struct_fields__ if getattr(asked, key) != getattr(granted, key)]
    if isinstance(given.source, ContainerImage) and given.source.privileged:
        lost.append("`privileged`")
    if isinstance(given.source, WasmModule) and given.source != spec.source:
        lost.append("`allowed_hosts`")
    return lost
