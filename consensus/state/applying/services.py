"""Deploy, scale, stop, start, restart, roll back, remove."""

from collections.abc import Collection, Iterable
from typing import Final, assert_never

import msgspec

from consensus.state.applying.deploy_jobs import begin_jobs, check_jobs, end_jobs, jobs_of, settle_waiting, try_again
from consensus.state.applying.locks import check_unlocked
from consensus.state.applying.quotas import check_quotas
from consensus.state.applying.results import TEXT_MAX, Done, Refusal, check_text, touch, touch_plans
from consensus.state.applying.revisions import add_revision, base_of, deadline_of, new_rollout, next_revision
from consensus.state.applying.scaling import as_scaled, check_limits, with_copies
from consensus.state.applying.volumes import release_volumes
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    BeginMaintenance,
    EndMaintenance,
    PauseService,
    PromoteService,
    PutServices,
    RemoveService,
    RestartService,
    ResumeService,
    RollbackService,
    ScaleService,
    ServiceCommand,
    SpecEntry,
    StartService,
    StopService,
)
from consensus.state.commands.base import Change
from consensus.state.records import MaintenanceRecord, RemovedSpec, ScalingRecord, ServiceRecord
from orca.model.allocation import DesiredStatus
from orca.model.deploying import DeployStrategy
from orca.model.ids import ProjectName, SecretId, ServiceId, StateRevision, display_name
from orca.model.job import is_run
from orca.model.secrets import find_secret, ingress_secrets_of, missing_secret, secrets_of, split_secret_id
from orca.model.spec import ServiceSpec
from orca.model.units import WallMs
from orca.model.view import ChangeAction, RolloutState, ServiceChange

REPLICAS_MAX: Final = 10_000
DEADLINE_S_MAX: Final = 366 * 86_400.0


def apply_service(  # noqa: PLR0911 - one for each command
    state: ClusterState, at: StateRevision, command: ServiceCommand
) -> Done:
    """Carry out a command about services."""
    match command:
        case PutServices():
            return _put_services(state, at, command)
        case ScaleService():
            return _scale(state, at, command)
        case StopService() | StartService():
            return _set_stopped(state, at, command)
        case RestartService():
            record = _existing(state, command.service)
            check_quotas(state, {record.id: record.spec})  # who is stopped starts
            return _renew(state, at, record, record.spec, command.template, "restart", command)
        case RollbackService():
            return _roll_back(state, at, command)
        case PromoteService():
            return _promote(state, at, command)
        case PauseService() | ResumeService():
            return _set_paused(state, at, command)
        case BeginMaintenance() | EndMaintenance():
            return _set_maintenance(state, at, command)
        case RemoveService():
            change = _remove(state, command.service, command.at_ms)
            touch_plans(state, at)
            return Done(changes=(change,))
        case _:
            assert_never(command)


def _existing(state: ClusterState, service: ServiceId) -> ServiceRecord:
    record = state.services.get(service)
    if record is None:
        raise Refusal("not_found", f"there is no service {display_name(service)}")
    return record


def _put_services(state: ClusterState, at: StateRevision, command: PutServices) -> Done:
    ids = dict.fromkeys(entry.spec.id for entry in command.entries)
    if len(ids) != len(command.entries):
        raise Refusal("invalid_spec", "one deploy names the same service twice")
    projects = dict.fromkeys((*(entry.spec.project for entry in command.entries), *command.prune_projects))
    check_unlocked(state, projects, command.lock, command.at_ms)
    for entry in command.entries:
        _check_spec(entry.spec)
        _check_secrets(state, entry.spec)
    pruned = pruned_by(state, ids, command.prune_projects)
    _check_routes(state, command.entries, pruned)
    check_jobs(
        state, {entry.spec.id: entry.spec for entry in command.entries}, [one.template for one in command.entries]
    )
    check_quotas(state, claims_of_put(state, (entry.spec for entry in command.entries), pruned))
    before = {service: state.services.get(service) for service in ids}
    changes = [_put(state, entry, command) for entry in command.entries]
    changes += [_remove(state, service, command.at_ms) for service in pruned]
    for service, record in before.items():
        changes += begin_jobs(state, record, service, command)
    if any(change.action is not ChangeAction.NOTHING for change in changes):
        touch_plans(state, at)
    return Done(changes=tuple(changes))


def pruned_by(state: ClusterState, named: Collection[ServiceId], projects: Collection[ProjectName]) -> list[ServiceId]:
    """The services of `projects` that a deploy with `prune` removes, as it names others; runs are in no file."""
    return [
        service
        for service, record in state.services.items()
        if record.spec.project in projects and service not in named and not is_run(record.spec)
    ]


def claims_of_put(
    state: ClusterState, specs: Iterable[ServiceSpec], pruned: Iterable[ServiceId] = ()
) -> dict[ServiceId, ServiceSpec | None]:
    """What a deploy changes for `quotas.claim_of`: what is settled already, a job that is over too, it leaves alone."""
    found: dict[ServiceId, ServiceSpec | None] = dict.fromkeys(pruned)
    for spec in specs:
        record = state.services.get(spec.id)
        if record is None or not is_settled_by(record, spec):
            found[spec.id] = as_scaled(record, spec)
    return found


def _check_spec(spec: ServiceSpec) -> None:
    # The node checked all of it before it proposed; here stand the limits that `apply`
    # and the scheduler rely on whoever proposed.
    name = display_name(spec.id)
    if not 0 <= spec.replicas <= REPLICAS_MAX:
        raise Refusal("invalid_spec", f"{name} asks for {spec.replicas} copies; ask for 0 to {REPLICAS_MAX}")
    for field in ("deadline_s", "before_timeout_s"):
        value = getattr(spec.deploy, field)
        if not 0 <= value <= DEADLINE_S_MAX:  # NaN fails too
            raise Refusal("invalid_spec", f"{name}: deploy.{field} is {value}; 0 to {DEADLINE_S_MAX:g} is right")


def _check_secrets(state: ClusterState, spec: ServiceSpec) -> None:
    for name in (*secrets_of(spec), *ingress_secrets_of(spec)):
        if find_secret(spec.project, name, state.secrets.__contains__) is None:
            raise Refusal("invalid_spec", missing_secret(spec, name))


def _used_by(state: ClusterState, spec: ServiceSpec, names: tuple[str, ...]) -> dict[SecretId, None]:
    found = (find_secret(spec.project, name, state.secrets.__contains__) for name in names)
    return dict.fromkeys(one for one in found if one is not None)


def users_of(state: ClusterState, secret: SecretId) -> list[ServiceId]:
    """The services whose present spec uses `secret`."""
    return sorted(
        name
        for name, record in state.services.items()
        if secret in _used_by(state, record.spec, (*secrets_of(record.spec), *ingress_secrets_of(record.spec)))
    )


def renew_users(state: ClusterState, at: StateRevision, changed: Collection[SecretId], command: Change) -> Done:
    """Replace the copies that use one of `changed`, by the rules of their deploy sections; the ingress reads anew."""
    changes = []
    for record in list(state.services.values()):
        names = sorted(name for name in _used_by(state, record.spec, secrets_of(record.spec)) if name in changed)
        if not names or record.is_stopped or is_run(record.spec):
            continue  # who is stopped reads the new value when it starts, and no run is repeated
        template = f"{record.current.template.partition('+')[0]}+s{at}"
        cause = "secret " + ", ".join(split_secret_id(name)[1] for name in names)
        changes.append(add_revision(state, next_revision(state, record.spec, template, cause, command)))
        changes += try_again(state, record, command)
    return Done(changes=tuple(changes))


def _check_routes(state: ClusterState, entries: tuple[SpecEntry, ...], leaving: list[ServiceId]) -> None:
    arriving = {entry.spec.id: entry.spec for entry in entries}
    after = {name: record.spec for name, record in state.services.items() if name not in leaving} | arriving
    taken: dict[object, ServiceId] = {}
    for service, spec in after.items():
        for route in spec.routes:
            other = taken.setdefault(route.claim, service)
            if other != service and (service in arriving or other in arriving):
                where = f"{route.domain or 'any domain'}{route.path}"
                raise Refusal(
                    "conflict",
                    f"{display_name(service)} and {display_name(other)} both want requests for {where}; "
                    "give one of them another domain or path",
                )


def _put(state: ClusterState, entry: SpecEntry, command: PutServices) -> ServiceChange:
    record = state.services.get(entry.spec.id)
    if record is not None and is_settled_by(record, entry.spec):
        return ServiceChange(service=record.id, action=ChangeAction.NOTHING, revision=record.current.revision)
    template = entry.template if record is None else _next_template(record, entry)
    return add_revision(state, next_revision(state, entry.spec, template, "deploy", command, command.note))


def is_settled_by(record: ServiceRecord, spec: ServiceSpec) -> bool:
    """Whether a deploy of `spec` has nothing to do: it is what runs, and it did not fail."""
    return (
        record.spec == as_scaled(record, spec)
        and not record.is_stopped
        and record.rollout.state is not RolloutState.FAILED
    )


def _next_template(record: ServiceRecord, entry: SpecEntry) -> str:
    # A restart made a fresh template (`<hash>+<nonce>`) for an unchanged spec; a deploy that
    # changes nothing a copy depends on keeps those copies. After a failure it means "try
    # again": copies that gave up are no use, so the template is a fresh one.
    present = record.current.template
    if present.partition("+")[0] != entry.template:
        return entry.template
    if record.rollout.state is RolloutState.FAILED and not record.is_stopped:
        return f"{entry.template}+r{record.current.revision + 1}"
    return present


def _renew(
    state: ClusterState,
    at: StateRevision,
    record: ServiceRecord,
    spec: ServiceSpec,
    template: str,
    cause: str,
    command: RestartService | RollbackService,
) -> Done:
    is_back = isinstance(command, RollbackService)
    if is_back:
        end_jobs(state, record)
    change = add_revision(state, next_revision(state, spec, template, cause, command), is_promoted=is_back)
    touch_plans(state, at)
    return Done(changes=(change, *try_again(state, record, command)))


def _nothing(record: ServiceRecord) -> Done:
    change = ServiceChange(service=record.id, action=ChangeAction.NOTHING, revision=record.current.revision)
    return Done(changes=(change,))


def _scale(state: ClusterState, at: StateRevision, command: ScaleService) -> Done:
    record = _existing(state, command.service)
    if not 0 <= command.replicas <= REPLICAS_MAX:
        raise Refusal("invalid_request", f"{command.replicas} copies cannot be; ask for 0 to {REPLICAS_MAX}")
    if command.replicas > 1 and record.spec.singleton is not None:
        what = f"{record.id} is a singleton: it has one copy at most, and {command.replicas} are asked for"
        raise Refusal("invalid_request", f"{what}; ask for 1 or 0, or deploy it without `singleton`")
    check_limits(record, command.replicas)
    if command.replicas == record.spec.replicas:
        return _nothing(record)
    spec = msgspec.structs.replace(record.spec, replicas=command.replicas)
    if not record.is_stopped:
        check_quotas(state, {record.id: spec})
    if spec.scale is not None:
        return _scale_by_hand(state, at, record, command)
    cause = f"scale {record.spec.replicas} to {command.replicas}"
    new = next_revision(state, spec, record.current.template, cause, command)
    change = add_revision(state, new, is_stopped=record.is_stopped)
    touch_plans(state, at)
    return Done(changes=(change, *try_again(state, record, command)))


def _scale_by_hand(state: ClusterState, at: StateRevision, record: ServiceRecord, command: ScaleService) -> Done:
    """Of what scales itself: from there it goes on, and the revision stays."""
    scaling = ScalingRecord(at_ms=command.at_ms, reason="somebody said so", actor=command.actor)
    rollout = new_rollout(record.spec, record.current.revision, command.at_ms, base_of(record))
    if record.rollout.state is RolloutState.COMPLETED:
        record = msgspec.structs.replace(record, rollout=rollout)
    state.services[record.id] = with_copies(record, command.replicas, scaling)
    return _changed(state, at, record)


def _set_stopped(state: ClusterState, at: StateRevision, command: StopService | StartService) -> Done:
    record = _existing(state, command.service)
    stop = isinstance(command, StopService)
    if record.is_stopped == stop:
        return _nothing(record)
    if not stop:
        check_quotas(state, {record.id: record.spec})
    # No new revision: the spec is the same, and a rollback must not count this.
    rollout = new_rollout(record.spec, record.current.revision, command.at_ms, base_of(record))
    rollout = msgspec.structs.replace(rollout, waits_for=record.rollout.waits_for)
    state.services[record.id] = msgspec.structs.replace(
        record, updated_at_ms=command.at_ms, is_stopped=stop, rollout=rollout
    )
    touch_plans(state, at)
    change = ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision)
    return Done(changes=(change, *try_again(state, record, command)))


def _promote(state: ClusterState, at: StateRevision, command: PromoteService) -> Done:
    record = _existing(state, command.service)
    if not record.is_staged or record.rollout.state is not RolloutState.AWAITING:
        why = {
            RolloutState.PROGRESSING: "it is not healthy yet" if record.is_staged else "it replaces the one before",
            RolloutState.FAILED: f"it failed: {record.rollout.message}",
            RolloutState.COMPLETED: "it is complete",
            RolloutState.AWAITING: "it does not stand beside another",
        }[record.rollout.state]
        number = record.current.revision
        raise Refusal("conflict", f"revision {number} of {display_name(record.id)} cannot be promoted: {why}")
    promote(state, record, command.at_ms)
    return _changed(state, at, record)


def promote(state: ClusterState, record: ServiceRecord, at_ms: WallMs) -> None:
    """From now on the present revision replaces the one that it stood beside, or takes its next step there."""
    step = record.rollout.step + 1
    rollout = msgspec.structs.replace(
        record.rollout,
        state=RolloutState.PROGRESSING,
        step=step,
        promoted_at_ms=at_ms if step >= len(steps_of(record.spec)) else None,
        deadline_at_ms=deadline_of(record.spec, at_ms),
        message="",
        ended_at_ms=None,
    )
    state.services[record.id] = msgspec.structs.replace(record, updated_at_ms=at_ms, rollout=rollout)


def steps_of(spec: ServiceSpec) -> tuple[int, ...]:
    """The shares of the requests that a canary takes one after the other."""
    return spec.deploy.canary_steps if spec.deploy.strategy is DeployStrategy.CANARY else ()


def _set_paused(state: ClusterState, at: StateRevision, command: PauseService | ResumeService) -> Done:
    record = _existing(state, command.service)
    pauses = isinstance(command, PauseService)
    if record.rollout.is_paused == pauses:
        return _nothing(record)
    if pauses and record.rollout.state in {RolloutState.COMPLETED, RolloutState.FAILED}:
        how = "is complete" if record.rollout.state is RolloutState.COMPLETED else "has failed"
        name = display_name(record.id)
        raise Refusal("conflict", f"{name} has no rollout to pause: that of revision {record.current.revision} {how}")
    # What it waited for meanwhile is not held against it.
    rollout = msgspec.structs.replace(
        record.rollout, is_paused=pauses, deadline_at_ms=deadline_of(record.spec, command.at_ms)
    )
    state.services[record.id] = msgspec.structs.replace(record, updated_at_ms=command.at_ms, rollout=rollout)
    return _changed(state, at, record)


def _set_maintenance(state: ClusterState, at: StateRevision, command: BeginMaintenance | EndMaintenance) -> Done:
    record = _existing(state, command.service)
    wanted = None
    if isinstance(command, BeginMaintenance):
        check_text("the message", command.message, length_max=TEXT_MAX, may_be_empty=True)
        since_ms = command.at_ms if record.maintenance is None else record.maintenance.since_ms
        wanted = MaintenanceRecord(since_ms=since_ms, actor=command.actor, message=command.message)
    if record.maintenance == wanted:
        return _nothing(record)
    state.services[record.id] = msgspec.structs.replace(record, maintenance=wanted)
    touch(state, at)  # no copy comes or goes for it
    return Done(
        changes=(ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision),)
    )


def _changed(state: ClusterState, at: StateRevision, record: ServiceRecord) -> Done:
    touch_plans(state, at)
    change = ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision)
    return Done(changes=(change,))


def _roll_back(state: ClusterState, at: StateRevision, command: RollbackService) -> Done:
    record = _existing(state, command.service)
    wanted = record.find(command.to)
    name = display_name(record.id)
    if wanted is None:
        kept = ", ".join(str(one.revision) for one in record.revisions)
        raise Refusal("not_found", f"{name} has no revision {command.to}; there are {kept}")
    if wanted.revision == record.current.revision:
        raise Refusal("conflict", f"{name} is at revision {command.to} already")
    cause = f"rollback to {command.to}"
    _check_routes(state, (SpecEntry(spec=wanted.spec, template=wanted.template),), [])
    _check_secrets(state, wanted.spec)
    check_quotas(state, {record.id: as_scaled(record, wanted.spec)})
    # Its own template: copies of that revision that still run are taken over as they are.
    return _renew(state, at, record, wanted.spec, wanted.template, cause, command)


def _remove(state: ClusterState, service: ServiceId, at_ms: WallMs) -> ServiceChange:
    record, copies = _existing(state, service), state.allocations_of(service)
    del state.services[service]
    release_volumes(state, record.spec)
    settle_waiting(state, record, at_ms, is_removed=True)
    for job in jobs_of(state, record.spec):
        _remove(state, job.id, at_ms)
    if not copies:
        state.removed.pop(service, None)
    else:
        used = {one.revision for one in copies}
        before = state.removed.get(service)
        all_revisions = (*(() if before is None else before.revisions), *record.revisions)
        kept = tuple(one for one in all_revisions if one.revision in used or one is record.current)
        state.removed[service] = RemovedSpec(service=service, revisions=kept)
    for one in copies:
        state.allocations[one.id] = msgspec.structs.replace(one, desired=DesiredStatus.STOPPED)
    return ServiceChange(service=service, action=ChangeAction.REMOVE, revision=record.current.revision)
