"""The part of a deploy that concerns previews: only confined specs enter one, and only a new one gets data."""

from collections.abc import Mapping

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import PutServices
from consensus.state.handlers.restores.phases import begin_preview
from consensus.state.handlers.results_and_validation import CommandRejected, check_text, check_time
from consensus.state.queries.previews.specs import confined
from consensus.state.queries.previews.status import deploy_obstacle, preview_after, preview_conflict
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.previews import PreviewRecord
from orca.model.ids import ProjectName, display_name
from orca.model.previews import Allowance
from orca.model.spec.job_derivation import CRON_ACTOR
from orca.model.volumes.storage import volumes_of


def checked_previews(state: ClusterState, command: PutServices) -> dict[ProjectName, PreviewRecord]:
    """Return the records that the previews in a deploy will have. Raises CommandRejected."""
    entry, specs = command.copy, [one.spec for one in command.entries]
    previews = {
        spec.project: state.project_copies[spec.project] for spec in specs if spec.project in state.project_copies
    }
    if entry is not None:
        _check_entry(state, command)
        previews[entry.project] = preview_after(state, entry)
    for project, preview in previews.items():
        own = [spec for spec in specs if spec.project == project]
        is_given_data = entry is not None and entry.sources is not None
        if reason := deploy_obstacle(state, project, own, is_given_data=is_given_data):
            raise CommandRejected("conflict", reason)
        if command.actor == CRON_ACTOR and Allowance.SCHEDULES not in preview.allows:
            raise CommandRejected("conflict", f"{project} is a preview, which runs no schedules")
        if spec := next((spec for spec in own if confined(spec, preview) != spec), None):
            raise CommandRejected("conflict", f"{display_name(spec.id)} is not confined to its preview; deploy again")
        volumes = (volume for spec in own for slot in slots_of(spec) for volume in volumes_of(spec, slot))
        mounted = {volume.id for volume in volumes if not volume.path}  # the host's files are not the preview's
        previews[project] = replace(preview, volumes=tuple(sorted(mounted.union(preview.volumes))))
    return previews


def _check_entry(state: ClusterState, command: PutServices) -> None:
    entry = command.copy
    assert entry is not None, "the caller has looked"
    check_text("the source", entry.source)
    check_time("the expiry", entry.expires_at_ms or command.at_ms)
    is_own = all(source.volume.startswith(f"{entry.project}/") for source in entry.sources or ())
    if not is_own or {one.spec.project for one in command.entries} != {entry.project}:
        raise CommandRejected("invalid_request", "the deploy of a preview must have exactly one project")
    update = state.updates.get(entry.source)
    if update is not None and update.preview == entry.project and entry.sources is not None and update.phase.has_ended:
        raise CommandRejected("conflict", f"the update of {entry.source} has ended, and would not delete this preview")
    if reason := preview_conflict(state, entry):
        raise CommandRejected("conflict", reason)


def put_previews(state: ClusterState, previews: Mapping[ProjectName, PreviewRecord], command: PutServices) -> None:
    """Store the result of `checked_previews`, and begin to copy the data of a new one."""
    state.project_copies.update(previews)
    if (entry := command.copy) is None or entry.sources is None:
        return
    if (group := state.failover.get(entry.project)) is not None and not group.claimed_ids:
        del state.failover[entry.project]  # that of an earlier project of this name, which may be on another node
    begin_preview(state, entry.project, entry.sources, command)
