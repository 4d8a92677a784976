"""End previews.

A preview begins in a project that has neither services nor volumes, and `queries.previews.specs` lets it mount only
volumes of its own. So all of those are its to delete. It expires in two steps: its services are removed, and once their
replicas have stopped, its volumes. Its record and its secrets go with the last of them, also if a user removes them
first. A user who deletes a preview takes the first step early.
"""

from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, DeleteSecrets, PutServices, RemoveService
from consensus.state.commands.previews import ExpirePreview
from consensus.state.commands.restores import ReportRestore
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.handlers.audit import record_audit
from consensus.state.handlers.results_and_validation import NOTHING, CommandRejected, HandlerResult, touch_plans
from consensus.state.handlers.secrets import apply_secret
from consensus.state.handlers.services import apply_service
from consensus.state.handlers.volumes.cleanup import apply_cleanup, check_transfer_id
from consensus.state.queries.previews.status import is_in_use, secrets_in, volumes_in
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import LogIndex, ProjectName, RequestId, StateRevision
from orca.model.restores.views import RestorePhase
from orca.model.units import WallMs

EXPIRY_ACTOR: Final = "expiry"
EXPIRED_KEPT: Final = 2_000
_REQUEST: Final = RequestId("expiry")


def expire_preview(state: ClusterState, at: StateRevision, command: ExpirePreview) -> HandlerResult:
    """Take the next step. A deploy that has extended the preview meanwhile wins."""
    project, at_ms, preview = command.project, command.at_ms, state.project_copies.get(command.project)
    if preview is None or preview.expires_at_ms is None or at_ms < preview.expires_at_ms:
        raise CommandRejected("conflict", "that project is not a preview that has expired")
    check_transfer_id(state, command.removal)
    result = NOTHING
    if not preview.is_expired:
        removal = RemoveServices(request_id=_REQUEST, at_ms=at_ms, actor=EXPIRY_ACTOR, project=project)
        result = apply_service(state, at, removal)
        record_audit(state, LogIndex(at), removal, Outcome(revision=at))
        _mark_expired(state, project, at_ms)
    if not has_replicas(state, project):
        for volume in sorted({*preview.volumes, *volumes_in(state, project)}):
            _remove_volume(state, at, command, volume)
        if not is_in_use(state, project):
            _forget(state, at, project, at_ms)
    touch_plans(state, at)
    return result


def _mark_expired(state: ClusterState, project: ProjectName, at_ms: WallMs) -> None:
    state.project_copies[project] = replace(state.project_copies[project], is_expired=True)
    _remember_expiry(state, project, at_ms)
    state.restores.pop(project, None)


def _remember_expiry(state: ClusterState, project: ProjectName, at_ms: WallMs) -> None:
    """Keep the name, so that `orca down` can tell a preview that has expired from a mistyped project."""
    if state.schema < SchemaChange.EXPIRED_PREVIEWS:
        return
    expired = state.expired_copies
    expired[project] = at_ms
    if len(expired) > EXPIRED_KEPT:
        del expired[min(expired, key=lambda name: (expired[name], name))]


def has_replicas(state: ClusterState, project: ProjectName) -> bool:
    """Return whether a replica of the project, or of a service that was removed from it, is still placed."""
    return any(one.service.startswith(f"{project}/") for one in state.allocations.values())


def _remove_volume(state: ClusterState, at: StateRevision, command: ExpirePreview, volume: str) -> None:
    """A volume that is not data has no record, and may be on any node."""
    record = state.volumes.get(volume)
    nodes = tuple(state.nodes) if record is None else tuple(one.node for one in record.locations)
    removal = RemoveVolume(
        request_id=_REQUEST,
        at_ms=command.at_ms,
        actor=EXPIRY_ACTOR,
        volume=volume,
        removal=command.removal,
        nodes=nodes,
    )
    with suppress(CommandRejected):  # it is being moved, for example; the next step tries again
        apply_cleanup(state, at, removal)
        apply_cleanup(state, at, replace(removal, is_set_aside=True))


def settle_previews(state: ClusterState, at: StateRevision, command: Command) -> None:
    """Record that a preview has got its data, or that a user has deleted it or removed all of it."""
    if isinstance(command, RemoveServices) and command.deletes_preview and command.project is not None:
        # The leader takes the second step. It is due whatever that node's clock says.
        state.project_copies[command.project] = replace(state.project_copies[command.project], expires_at_ms=WallMs(0))
        _mark_expired(state, command.project, command.at_ms)
    if isinstance(command, PutServices | ReportRestore):
        for project, preview in list(state.project_copies.items()):
            restore = state.restores.get(project)
            if not preview.has_data and restore is not None and restore.is_copy and restore.phase is RestorePhase.DONE:
                state.project_copies[project] = replace(preview, has_data=True)
    elif isinstance(command, RemoveService | RemoveServices | RemoveVolume):
        for project, preview in list(state.project_copies.items()):
            if not preview.is_expired and not is_in_use(state, project):
                _forget(state, at, project, command.at_ms)


def _forget(state: ClusterState, at: StateRevision, project: ProjectName, at_ms: WallMs) -> None:
    preview = state.project_copies.pop(project)
    state.restores.pop(project, None)
    for secret in secrets_in(state, project):
        if secret not in preview.earlier_secrets:
            with suppress(CommandRejected):  # a webhook or a channel needs it
                deletion = DeleteSecrets(request_id=_REQUEST, at_ms=at_ms, actor=EXPIRY_ACTOR, secrets=(secret,))
                apply_secret(state, at, deletion)
