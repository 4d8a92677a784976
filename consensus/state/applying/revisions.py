"""How the record of a service goes from one revision to the next, and back by itself."""

from typing import Final

import msgspec

from consensus.state.applying.scaling import as_scaled
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands.base import Change
from consensus.state.records import RevisionRecord, RolloutRecord
from orca.model.allocation import DesiredStatus
from orca.model.ids import SpecRevision
from orca.model.spec import ContainerImage, ServiceSpec
from orca.model.units import WallMs
from orca.model.view import ChangeAction, RolloutState, ServiceChange

REVISIONS_KEPT: Final = 20
"""Revisions of a service that one can go back to; those in use are kept besides."""


def next_revision(
    state: ClusterState, spec: ServiceSpec, template: str, cause: str, command: Change, note: str = ""
) -> RevisionRecord:
    """What `command` makes of the service.

    One that was removed while copies of it still stop counts on: the new ones must not have their numbers.
    """
    record, removed = state.services.get(spec.id), state.removed.get(spec.id)
    revisions = () if removed is None else removed.revisions
    last = (revisions if record is None else record.revisions)[-1:]
    return RevisionRecord(
        revision=SpecRevision(last[0].revision + 1 if last else 1),
        spec=spec,
        template=template,
        at_ms=command.at_ms,
        cause=cause,
        actor=command.actor,
        note=note,
    )


def add_revision(
    state: ClusterState, new: RevisionRecord, *, is_stopped: bool = False, is_promoted: bool = False
) -> ServiceChange:
    """Make `new` the present revision; with `is_promoted` it stands beside nothing, and waits for nothing."""
    service = new.spec.id
    record = state.services.get(service)
    new = msgspec.structs.replace(new, spec=_with_image_volumes(record, as_scaled(record, new.spec)))
    if record is None:
        state.services[service] = ServiceRecord(
            id=service,
            created_at_ms=new.at_ms,
            updated_at_ms=new.at_ms,
            revisions=(new,),
            rollout=new_rollout(new.spec, new.revision, new.at_ms),
        )
        return ServiceChange(service=service, action=ChangeAction.CREATE, revision=new.revision)
    copies = list(state.copies.of_service(service).values())
    # Copies whose template did not change belong to the new revision as they are.
    for one in copies:
        if one.template == new.template and one.desired is DesiredStatus.RUNNING:
            state.allocations[one.id] = msgspec.structs.replace(one, revision=new.revision)
    base = base_of(record)
    used = {base, *(state.allocations[one.id].revision for one in copies)}
    newest = new.revision - REVISIONS_KEPT
    kept = (one for one in (*record.revisions, new) if one.revision > newest or one.revision in used)
    state.services[service] = msgspec.structs.replace(
        record,
        updated_at_ms=new.at_ms,
        revisions=tuple(kept),
        rollout=_rollout_after(record, new, base, is_promoted=is_promoted),
        is_stopped=is_stopped,
    )
    return ServiceChange(service=service, action=ChangeAction.UPDATE, revision=new.revision)


def _with_image_volumes(record: ServiceRecord | None, spec: ServiceSpec) -> ServiceSpec:
    """Assume that an unresolved image declares the same volumes as the one it replaces.

    Otherwise a rollback to a revision from before schema 2 would start without the data.
    """
    old, new = None if record is None else record.spec.source, spec.source
    if isinstance(old, ContainerImage) and isinstance(new, ContainerImage) and old.volumes and not new.digest:
        return msgspec.structs.replace(spec, source=msgspec.structs.replace(new, volumes=old.volumes))
    return spec


def _rollout_after(
    record: ServiceRecord, new: RevisionRecord, base: SpecRevision | None, *, is_promoted: bool
) -> RolloutRecord:
    before = record.rollout
    rollout = new_rollout(new.spec, new.revision, new.at_ms, base)
    if not is_promoted:
        rollout = msgspec.structs.replace(rollout, waits_for=before.waits_for)
    if new.template == record.current.template:  # the same copies, in another number: as far as they were
        return msgspec.structs.replace(
            rollout, promoted_at_ms=before.promoted_at_ms, is_paused=before.is_paused, step=before.step
        )
    if is_promoted or record.is_stopped:
        # The way back is not tried out, and beside what is stopped there is nothing to stand.
        return msgspec.structs.replace(rollout, promoted_at_ms=new.at_ms)
    return rollout


def new_rollout(
    spec: ServiceSpec, revision: SpecRevision, at_ms: WallMs, base: SpecRevision | None = None
) -> RolloutRecord:
    """One that begins at `at_ms`."""
    return RolloutRecord(
        revision=revision,
        state=RolloutState.PROGRESSING,
        started_at_ms=at_ms,
        deadline_at_ms=deadline_of(spec, at_ms),
        base=base,
    )


def deadline_of(spec: ServiceSpec, at_ms: WallMs) -> WallMs:
    """When a rollout that begins or goes on now has failed, unless a copy becomes healthy before."""
    return WallMs(at_ms + int(spec.deploy.deadline_s * 1000))


def base_of(record: ServiceRecord) -> SpecRevision | None:
    """The last revision that was complete: what a next one stands beside, and where the way back leads."""
    is_complete = record.rollout.state is RolloutState.COMPLETED
    return record.current.revision if is_complete else record.rollout.base


def go_back(state: ClusterState, record: ServiceRecord, message: str, at_ms: WallMs) -> None:
    """Make the last complete revision the newest again, because the present one failed with `message`.

    Once: a revision that was come back to and fails as well stays where it is.
    """
    base = record.base
    if base is None or record.rollout.is_way_back or not record.spec.deploy.auto_rollback:
        return
    failed = record.current.revision
    new = RevisionRecord(
        revision=SpecRevision(failed + 1),
        spec=base.spec,
        template=base.template,
        at_ms=at_ms,
        cause=f"automatic rollback to {base.revision}",
    )
    add_revision(state, new, is_promoted=True)
    after = state.services[record.id]
    why = f"revision {failed} failed: {message}; back to revision {base.revision}"
    rollout = msgspec.structs.replace(after.rollout, is_way_back=True, message=why)
    state.services[record.id] = msgspec.structs.replace(after, rollout=rollout)
