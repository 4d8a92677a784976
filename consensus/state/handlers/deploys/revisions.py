"""Add revisions to a service, and begin their rollouts."""

from typing import Final

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands.base import Change
from consensus.state.handlers.deploys.data_paths import with_data_path_throughout
from consensus.state.handlers.deploys.scaling import as_scaled
from consensus.state.handlers.following import refuse_rolled_back
from consensus.state.queries.ingress.open_ports import forget_closed_ports
from consensus.state.queries.restores.former_services import former_revisions
from consensus.state.queries.secrets.pins import Pins, inherited_pins
from consensus.state.records.services import RevisionKind, RevisionRecord, RolloutRecord
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ServiceId, SpecRevision
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.units import WallMs

REVISIONS_KEPT: Final = 20
"""The number of revisions kept for rollback, in addition to those in use."""


def next_revision(
    state: ClusterState,
    spec: ServiceSpec,
    template: str,
    cause: str,
    command: Change,
    *,
    kind: RevisionKind = RevisionKind.OTHER,
    secrets: Pins | None = None,
) -> RevisionRecord:
    """Return the revision that `command` creates.

    While revisions of a removed service are kept, numbering continues so that revision numbers stay distinct.
    Without `secrets`, it pins the versions that the service has now.
    """
    record, removed = state.services.get(spec.id), state.removed.get(spec.id)
    revisions = () if removed is None else removed.revisions
    if record is None:
        revisions += tuple(one for one in former_revisions(state, spec.project) if one.spec.id == spec.id)
    last = max(one.revision for one in revisions) if revisions else 0
    pins = inherited_pins(state, spec) if secrets is None else secrets
    return RevisionRecord(
        revision=SpecRevision((last if record is None else record.current.revision) + 1),
        spec=spec,
        template=template,
        at_ms=command.at_ms,
        cause=cause,
        actor=command.actor,
        secrets=pins if state.schema >= SchemaChange.SECRET_PINS else {},
        release=None if record is None else record.current.release,
        kind=storable_kind(state, kind),
        variables=None if record is None else record.current.variables,
    )


def storable_kind(state: ClusterState, kind: RevisionKind) -> RevisionKind | None:
    """Return `kind` if the active schema records it."""
    return kind if state.schema >= SchemaChange.REVISION_KINDS else None


def add_revision(
    state: ClusterState, new: RevisionRecord, *, is_stopped: bool = False, is_promoted: bool = False
) -> ServiceChange:
    """Make `new` the current revision. With `is_promoted` it is not staged and waits for no job."""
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
    if new.is_rollback:
        refuse_rolled_back(state, record.spec, new.spec)
    else:
        forget_closed_ports(state, record)
    replicas = list(state.allocation_table.of_service(service).values())
    # Allocations with an unchanged template move to the new revision without restarting.
    for one in replicas:
        if one.template == new.template and one.desired is DesiredStatus.RUNNING:
            state.allocations[one.id] = msgspec.structs.replace(one, revision=new.revision)
    base = base_of(state, record)
    used = {base, *(state.allocations[one.id].revision for one in replicas)}
    newest = new.revision - REVISIONS_KEPT
    kept = (one for one in (*record.revisions, new) if one.revision > newest or one.revision in used)
    rollout = _rollout_after(record, new, base, is_promoted=is_promoted)
    was_intact = record.rollout.state is RolloutState.COMPLETED or record.rollout.is_base_intact
    if state.schema >= SchemaChange.INTACT_BASE and was_intact and not (is_promoted or record.is_stopped):
        rollout = msgspec.structs.replace(rollout, is_base_intact=True)
    updated = msgspec.structs.replace(
        record,
        updated_at_ms=new.at_ms,
        revisions=tuple(kept),
        rollout=rollout,
        is_stopped=is_stopped,
    )
    state.services[service] = with_data_path_throughout(state, updated)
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
        rollout = _with_waits_of(before, rollout)
    if new.template == record.current.template:  # same allocations, different count: keep the rollout's progress
        return msgspec.structs.replace(
            rollout, promoted_at_ms=before.promoted_at_ms, is_paused=before.is_paused, step=before.step
        )
    if is_promoted or record.is_stopped:
        # Rollbacks are not staged, and a stopped service has nothing to stage against.
        return msgspec.structs.replace(rollout, promoted_at_ms=new.at_ms)
    return rollout


def new_rollout(
    spec: ServiceSpec, revision: SpecRevision, at_ms: WallMs, base: SpecRevision | None = None
) -> RolloutRecord:
    """Return a rollout that starts at `at_ms`."""
    return RolloutRecord(
        revision=revision,
        state=RolloutState.PROGRESSING,
        started_at_ms=at_ms,
        deadline_at_ms=deadline_of(spec, at_ms),
        base=base,
    )


def deadline_of(spec: ServiceSpec, at_ms: WallMs) -> WallMs:
    """Return the deadline for a rollout that starts or resumes at `at_ms` to produce a healthy allocation."""
    return WallMs(at_ms + int(spec.deploy.deadline_s * 1000))


def base_of(state: ClusterState, record: ServiceRecord) -> SpecRevision | None:
    """Return the last complete revision: the base for staging and the target of an automatic rollback."""
    if record.is_stopped and state.schema >= SchemaChange.STOPPED_BASE:
        return record.rollout.base  # the rollout that stopped it is no proof that the revision works
    is_complete = record.rollout.state is RolloutState.COMPLETED
    return record.current.revision if is_complete else record.rollout.base


def set_stopped(state: ClusterState, service: ServiceId, at_ms: WallMs, *, is_stopped: bool) -> ServiceChange:
    """Stop or start a service. That adds no revision: the spec is unchanged, and must not become a rollback target."""
    record = state.services[service]
    revision, base = record.current.revision, base_of(state, record)
    rollout = _with_waits_of(record.rollout, new_rollout(record.spec, revision, at_ms, base))
    if record.is_stopped and base != revision and state.schema >= SchemaChange.STOPPED_BASE:
        rollout = msgspec.structs.replace(rollout, promoted_at_ms=at_ms)  # there is nothing to stage against
    state.services[service] = msgspec.structs.replace(
        record, updated_at_ms=at_ms, is_stopped=is_stopped, rollout=rollout
    )
    return ServiceChange(service=service, action=ChangeAction.UPDATE, revision=record.current.revision)


def _with_waits_of(before: RolloutRecord, rollout: RolloutRecord) -> RolloutRecord:
    return msgspec.structs.replace(rollout, waits_for=before.waits_for, then_waits_for=before.then_waits_for)
