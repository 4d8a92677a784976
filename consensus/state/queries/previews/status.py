"""Queries about previews."""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.previews import PreviewEntry
from consensus.state.queries.backups import running_restore
from consensus.state.queries.ingress.traffic_claims import DomainIndex, held_specs, is_shared
from consensus.state.records.previews import PreviewRecord
from consensus.state.records.volume_transfers import Cleanup
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import DEFAULT_PROJECT, ProjectName, SecretId, display_name
from orca.model.images.registry_credentials import LOGIN_PREFIX
from orca.model.ingress.domains import ANY_DOMAIN, pattern_of
from orca.model.previews import Allowance
from orca.model.spec.service import ServiceSpec


def is_withheld(state: ClusterState, project: str, allowance: Allowance) -> bool:
    """Return whether `project` is a preview that lacks `allowance`."""
    preview = state.project_copies.get(ProjectName(project))
    return preview is not None and allowance not in preview.allows


def has_failed(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` is a preview that did not get its data. Nothing has run in it."""
    preview = state.project_copies.get(project)
    return preview is not None and not preview.has_data and running_restore(state, project) is None


def volumes_in(state: ClusterState, project: ProjectName) -> list[str]:
    """Return the volumes that are recorded for `project`, or on their way into its pool."""
    group = state.failover.get(project)
    recorded = {name for name in state.volumes if name.startswith(f"{project}/")}
    return sorted(recorded if group is None else recorded | group.claimed_ids)


def secrets_in(state: ClusterState, project: ProjectName) -> list[SecretId]:
    """Return the secrets and registry logins of `project`."""
    return sorted(name for name in state.secrets if name.startswith((f"{project}/", f"{LOGIN_PREFIX}{project}@")))


def is_in_use(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` has a service or a volume."""
    return any(one.spec.project == project for one in state.services.values()) or bool(volumes_in(state, project))


def preview_after(state: ClusterState, entry: PreviewEntry) -> PreviewRecord:
    """Return the record that `entry` leads to, unless it has a `preview_conflict`."""
    preview = state.project_copies.get(entry.project)
    if preview is None:
        is_rehearsal = entry.source in state.updates and state.updates[entry.source].preview == entry.project
        preview = PreviewRecord(
            source=entry.source,
            earlier_secrets=tuple(secrets_in(state, entry.project)),
            is_rehearsal=is_rehearsal,
            keeps_binds=is_rehearsal and state.schema >= SchemaChange.REHEARSED_BINDS,
        )
    if entry.sources is not None:
        data = {source.volume: source.at_ms for source in entry.sources}
        preview = replace(
            preview, source=entry.source, asked_at_ms=entry.asked_at_ms, data=data, pool_node=entry.pool_node
        )
    if entry.budget_bytes is not None:
        preview = replace(preview, budget_bytes=entry.budget_bytes)
    allows = tuple(one for one in Allowance if one in preview.allows or one in entry.allows)
    return replace(preview, allows=allows, expires_at_ms=entry.expires_at_ms or preview.expires_at_ms)


def preview_conflict(state: ClusterState, entry: PreviewEntry) -> str:
    """Return why `entry` must not be applied; empty if it may. It never replaces data that a service has used."""
    project, preview = entry.project, state.project_copies.get(entry.project)
    if entry.sources is None:
        is_same = preview is not None and preview.source == entry.source
        return "" if is_same else f"{project} is no longer a preview of {entry.source}; deploy again"
    if project in {entry.source, DEFAULT_PROJECT}:
        return f"a preview of {entry.source} needs a project name of its own; choose one with -p"
    if preview is None and is_in_use(state, project):
        return (
            f"{project} exists and is not a preview, so it cannot get the data of {entry.source}; choose another name"
        )
    group = state.failover.get(project)
    if preview is None and group is not None and group.deletion is not None:  # a preview would put an end to that group
        return f"the history of an earlier project {project} is still kept; choose another name for the preview"
    if preview is not None and not has_failed(state, project):
        return f"{project} has become a preview meanwhile; deploy again"
    if preview is not None and entry.pool_node != preview.pool_node and volumes_in(state, project):
        return f"{project} has the volumes of a failed attempt; first run `orca down {project} --volumes`"
    deletions = (one for one in state.leftovers.values() if one.action is Cleanup.DELETE)
    if entry.pool_node is None and any(one.volume.id.startswith(f"{project}/") for one in deletions):
        return f"the volumes of an earlier {project} are still being deleted; see `orca volume ls`"
    return ""


def deploy_obstacle(
    state: ClusterState, project: ProjectName, specs: Sequence[ServiceSpec], *, is_given_data: bool
) -> str:
    """Return why `specs` cannot be deployed in the preview `project`; empty if they can."""
    preview = state.project_copies.get(project)
    if preview is not None and preview.is_expired:
        return f"the preview {project} has expired and is being deleted; deploy again once `orca status` omits it"
    if preview is not None and has_failed(state, project) and not is_given_data:
        return f"the preview {project} did not get its data; deploy it with `--data-from {preview.source}` again"
    return next(_domain_conflicts(state, project, specs), "")


def _domain_conflicts(state: ClusterState, project: ProjectName, specs: Sequence[ServiceSpec]) -> Iterator[str]:
    """Describe the routes with which the preview `project` would take requests from another project's domains."""
    routes = [(spec, pattern_of(route.domain)) for spec in specs for route in spec.routes]
    index = DomainIndex(spec for spec in (held_specs(state) if routes else ()) if spec.project != project)
    for spec, pattern in routes:
        for other, _ in index.overlapping(pattern):
            if other != ANY_DOMAIN and (other == pattern or not is_shared(state, project, pattern, other)):
                yield (
                    f"{display_name(spec.id)} is in a preview, and its domain {pattern[:253]} overlaps one that "
                    f"another project serves; give it one that has {project} as a label, such as "
                    f"{project}.preview.example.com"
                )
