"""Find the data that a new preview starts with."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.previews import PreviewEntry
from consensus.state.queries.backups import running_restore
from consensus.state.queries.previews.specs import confined
from consensus.state.queries.previews.status import has_failed, preview_after
from consensus.state.queries.volumes.locations import slots_of
from node.app_data.backups.repository.stored_volumes import WantedVolume
from node.app_data.restores.sources import SNAPSHOTS, FoundSources, SourceFinder, volumes_to_restore
from node.services.previews.preparation import PreparedDeploy, check_budget
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.messages.times import format_time
from orca.model.failover.views import HISTORY_SETTING
from orca.model.ids import ProjectName, display_name, service_id
from orca.model.restores.views import RestorePlan, RestoreRequest, SourceKind
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, pinned_volumes

CLOCK_SKEW_MS: Final = 60_000
RemotePlan = Callable[[ProjectName, RestoreRequest], Awaitable[RestorePlan]]
"""Plans a restore on the node that can read the repository."""


async def with_data(finder: SourceFinder, deploy: PreparedDeploy, remote: RemotePlan | None) -> PreparedDeploy:
    """Add the sources of a new preview. Its images must be resolved, because they declare volumes. Raises OrcaError."""
    entry = deploy.entry
    if entry is None or entry.sources is None:
        return deploy
    state = finder.state()
    if running_restore(state, entry.source) is not None or has_failed(state, entry.source):
        raise ConflictError(f"the data of {entry.source} is incomplete at the moment", hint="see `orca status`")
    now_ms = finder.clock.wall()
    if entry.asked_at_ms is not None and entry.asked_at_ms > now_ms + CLOCK_SKEW_MS:
        raise InvalidRequestError(f"that time has yet to come; the cluster's is {format_time(now_ms)}")

    wanted, warnings = _wanted_volumes(state, entry, deploy.request.specs)
    group = state.failover.get(entry.source)
    found = await _find(finder, entry, wanted, remote)
    if found.missing:
        raise _missing_error(state, entry, found.missing)
    for source in found.sources:
        warnings += (f"the backup of {source.origin} lacks {omission}" for omission in source.omissions)

    is_pooled = any(source.kind is SourceKind.SNAPSHOT for source in found.sources)
    entry = replace(entry, sources=found.sources, pool_node=group.owner if group and is_pooled else None)
    preview = preview_after(finder.state(), entry)
    check_budget(preview, entry)
    if found.sources and not is_pooled:
        warnings.append(f"{entry.project} has no space budget: data from a backup goes into plain volumes")

    # The specs are confined again, because only now is it known whether the preview is in a pool.
    request = replace(deploy.request, specs=tuple(confined(spec, preview) for spec in deploy.request.specs))
    return PreparedDeploy(request, entry, (*deploy.warnings, *warnings, *found.warnings))


def _wanted_volumes(
    state: ClusterState, entry: PreviewEntry, specs: Sequence[ServiceSpec]
) -> tuple[list[WantedVolume], list[str]]:
    """Pair each volume that the preview writes with the source's of the same name, and warn about the others."""
    offered: dict[str, list[WantedVolume]] = {}
    for offer in sorted(volumes_to_restore(state, entry.source), key=lambda offer: offer.item):
        offered.setdefault(offer.origin.partition("/")[2], []).append(offer)
    on_every_node = _pinned_names(spec for spec in specs if spec.is_global)

    wanted = []
    warnings = []
    for name in sorted(_pinned_names(specs)):
        volume = f"{entry.project}/{name}"
        if name in on_every_node:
            warnings.append(f"volume {volume} starts empty: a global service has one on every node")
        elif name not in offered:
            warnings.append(f"volume {volume} starts empty: {entry.source} keeps no data of its own under that name")
        else:
            first, *others = offered.pop(name)
            wanted.append(WantedVolume(volume, first.origin, first.item))
            if others:
                warnings.append(f"volume {volume} gets only the data of replica {first.item} of {first.origin}")

    from_release = {file.name for _, file in _files_from_release(state, entry, specs)}
    if unused := sorted(offered.keys() - on_every_node - from_release):
        warnings.append(f"not copied, because no service of the preview writes to them: {', '.join(unused)}")
    return wanted, warnings


async def with_file_warnings(
    state: ClusterState, deploy: PreparedDeploy, may_be_written: Callable[[Volume], Awaitable[bool]]
) -> PreparedDeploy:
    """Add a warning for each single file that a new preview gets without the source's writes. Raises OrcaError."""
    entry = deploy.entry
    if entry is None or entry.sources is None:
        return deploy

    warnings = list(deploy.warnings)
    for spec, file in _files_from_release(state, entry, deploy.request.specs):
        if await may_be_written(file):
            warnings.append(
                f"{display_name(spec.id)} gets {file.mount.target} from the release, without what {entry.source} has "
                "written to it; a preview has the data of directories and volumes only"
            )
    return deploy._replace(warnings=tuple(warnings))


def _files_from_release(
    state: ClusterState, entry: PreviewEntry, specs: Sequence[ServiceSpec]
) -> list[tuple[ServiceSpec, Volume]]:
    """Return the single files that are data in the source, each with the preview's service that has its own copy."""
    found = []
    for spec in specs:
        source = state.services.get(service_id(entry.source, spec.name))
        copied = {mount.target for mount in spec.mounts if mount.content is not None and not mount.read_only}
        for volume in () if source is None else pinned_volumes(source.spec):
            if volume.path and volume.mount.target in copied and volume.id in state.volumes:
                found.append((spec, volume))
    return found


def _pinned_names(specs: Iterable[ServiceSpec]) -> set[str]:
    names: set[str] = set()
    for spec in specs:
        for slot in slots_of(spec):
            names.update(volume.name for volume in pinned_volumes(spec, slot))
    return names


async def _find(
    finder: SourceFinder, entry: PreviewEntry, wanted: Sequence[WantedVolume], remote: RemotePlan | None
) -> FoundSources:
    """Find the sources of `wanted`. If this node cannot read the repository, `remote` searches that."""
    if not wanted:
        return FoundSources(sources=(), missing=())
    if remote is None:
        return await finder.find(entry.source, wanted, entry.asked_at_ms)

    found = FoundSources(sources=(), missing=tuple(wanted))
    if entry.asked_at_ms is None:  # a new snapshot is later than any backup
        found = await finder.find(entry.source, wanted, None, only=SNAPSHOTS)
    if not found.missing:
        return found

    # The other node plans a restore of the source that skips all but the missing volumes. That names their data.
    targets = {volume.origin: volume.volume for volume in found.missing}
    others = {volume.volume for volume in volumes_to_restore(finder.state(), entry.source)} - targets.keys()
    at_ms = finder.clock.wall() if entry.asked_at_ms is None else entry.asked_at_ms
    try:
        plan = await remote(entry.source, RestoreRequest(at_ms=at_ms, skip=tuple(sorted(others)), keeps_release=True))
    except NotFoundError as error:
        raise NotFoundError(error.message, hint="`orca backup ls` shows what there is") from error

    stored = {}
    for source in reversed(plan.sources):  # if several nodes have a volume, the first one wins
        stored[source.origin] = replace(source, volume=targets[source.origin], node=None)
    return FoundSources(sources=(*found.sources, *stored.values()), missing=(), warnings=plan.warnings)


def _missing_error(state: ClusterState, entry: PreviewEntry, missing: Sequence[WantedVolume]) -> NotFoundError:
    """Return the error for volumes that have no data of the requested time, or no snapshots and backups at all."""
    names = ", ".join(volume.origin for volume in missing)
    group = state.failover.get(entry.source)
    is_pooled = group is not None and all(volume.origin in group.volume_ids for volume in missing)
    has_repository = state.known_backups.repository is not None
    if entry.asked_at_ms is not None and (is_pooled or has_repository):
        return NotFoundError(
            f"no snapshot or backup of {names} is from {format_time(entry.asked_at_ms)} or earlier",
            hint=f"`orca restore {entry.source} --list` and `orca backup ls` show what there is",
        )

    backup = "run `orca backup ls` to see why" if has_repository else "add a backup repository"
    history = f"deploy {entry.source} with {HISTORY_SETTING}, or " if group is None else ""
    return NotFoundError(
        f"{names} cannot be copied: there is neither a snapshot nor a backup; nothing was changed",
        hint=f"{history}{backup}; to start a volume empty, mark its mount `x-orca-data: false` for the preview",
    )
