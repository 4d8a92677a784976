"""Handle service commands: deploy, scale, stop, start, restart, roll back and remove."""

from collections.abc import Collection, Iterable
from typing import Final, assert_never

import msgspec

from consensus.postgres.group import GroupPhase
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
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.handlers.deploys.dependent_restarts import restart_dependents
from consensus.state.handlers.deploys.jobs import begin_jobs, check_jobs, retry_pre_deploy_job
from consensus.state.handlers.deploys.locks import check_unlocked
from consensus.state.handlers.deploys.order import order_conflict, set_marks, subjects_of
from consensus.state.handlers.deploys.releases import begin_releases
from consensus.state.handlers.deploys.revisions import (
    add_revision,
    base_of,
    deadline_of,
    new_rollout,
    next_revision,
    set_stopped,
)
from consensus.state.handlers.deploys.rollbacks import roll_back_project, roll_back_service
from consensus.state.handlers.deploys.scaling import as_scaled, check_limits, with_replicas
from consensus.state.handlers.deploys.spec_checks import check_routes, check_secrets, check_writers
from consensus.state.handlers.deploys.variables import pin_variables
from consensus.state.handlers.following import follow_deployed
from consensus.state.handlers.postgres import dissolve_group
from consensus.state.handlers.preview_guard import checked_previews, put_previews
from consensus.state.handlers.quotas import check_quotas
from consensus.state.handlers.results_and_validation import (
    TEXT_MAX,
    CommandRejected,
    HandlerResult,
    check_text,
    touch,
    touch_plans,
)
from consensus.state.handlers.secret_versions import make_present, new_versions
from consensus.state.handlers.service_removal import remove_service
from consensus.state.queries.ingress.approvals import is_unlimited, record_approvals
from consensus.state.queries.replicated_data.postgres import lost_members
from consensus.state.queries.secrets.pins import (
    Carried,
    Pins,
    changed_pins,
    deploy_pins,
    find_version,
    pins_of,
    replica_pins,
)
from consensus.state.queries.services.host_ties import choose_home
from consensus.state.queries.services.releases import next_release
from consensus.state.queries.services.stop_order import needed_services
from consensus.state.queries.services.succession import restarted_template
from consensus.state.records.secrets import SecretRecord
from consensus.state.records.services import (
    MaintenanceRecord,
    RevisionKind,
    RevisionRecord,
    ScalingRecord,
    SecretPin,
    ServiceRecord,
    container_key,
)
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import ProjectName, ServiceId, StateRevision, display_name
from orca.model.secrets.references import is_internal
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

REPLICAS_MAX: Final = 10_000
DEADLINE_S_MAX: Final = 366 * 86_400.0


def apply_service(  # noqa: PLR0911 - one for each command
    state: ClusterState, at: StateRevision, command: ServiceCommand
) -> HandlerResult:
    """Apply a service command."""
    match command:
        case PutServices():
            return _put_services(state, at, command)
        case ScaleService():
            return _scale(state, at, command)
        case StopService() | StartService():
            return _set_stopped(state, at, command)
        case RestartService():
            return _restart(state, at, command)
        case RollbackService():
            return roll_back_service(state, at, _existing(state, command.service), command)
        case RollbackProject():
            return roll_back_project(state, at, command)
        case PromoteService():
            return _promote(state, at, command)
        case PauseService() | ResumeService():
            return _set_paused(state, at, command)
        case BeginMaintenance() | EndMaintenance():
            return _set_maintenance(state, at, command)
        case RemoveService():
            set_marks(state, at, subjects_of([_existing(state, command.service).spec]), "removal", command)
            change = remove_service(state, command.service, command.at_ms)
            touch_plans(state, at)
            return HandlerResult(changes=(change,))
        case RemoveServices():
            return _remove_together(state, at, command)
        case _:
            assert_never(command)


def _existing(state: ClusterState, service: ServiceId) -> ServiceRecord:
    record = state.services.get(service)
    if record is None:
        raise CommandRejected("not_found", f"there is no service {display_name(service)}")
    return record


def _put_services(state: ClusterState, at: StateRevision, command: PutServices) -> HandlerResult:
    ids = dict.fromkeys(entry.spec.id for entry in command.entries)
    if len(ids) != len(command.entries):
        raise CommandRejected("invalid_spec", "the deploy names the same service twice")
    projects = dict.fromkeys((*(entry.spec.project for entry in command.entries), *command.prune_projects))
    check_unlocked(state, projects, command.lock, command.at_ms)
    versions = _carried_secrets(state, at, command)
    carried = {one.id: one.version for one in versions}
    changed = {one.id: one for one in versions if state.secrets.get(one.id) != one}
    pruned = pruned_by(state, {*ids, *command.keep}, command.prune_projects)
    affected = [*(entry.spec for entry in command.entries), *(state.services[one].spec for one in pruned)]
    if not 0 <= command.ticket < at:
        raise CommandRejected("invalid_request", f"this cluster did not issue ticket {command.ticket}; deploy again")
    if reason := order_conflict(state, command.ticket, subjects_of(affected, projects, changed)):
        raise CommandRejected("conflict", reason)
    for entry in command.entries:
        _check_spec(entry.spec)
        check_secrets(state, entry.spec, carried)
    pins = {entry.spec.id: deploy_pins(state, entry.spec, carried) for entry in command.entries}
    previews = checked_previews(state, command)
    check_routes(state, command.entries, pruned)
    check_writers(state, [entry.spec for entry in command.entries], pruned)
    templates = [_template_for_jobs(state, entry, pins[entry.spec.id]) for entry in command.entries]
    check_jobs(state, {entry.spec.id: entry.spec for entry in command.entries}, templates)
    arriving = quota_changes_of_deploy(state, (entry.spec for entry in command.entries), pruned)
    check_quotas(state, arriving, None if command.copy is None else command.copy.project)
    marked = [secret for secret in carried if not is_internal(secret)]  # the variables come with every deploy
    set_marks(state, command.ticket or at, subjects_of(affected, command.prune_projects, marked), "deploy", command)
    outgoing = [state.secrets[secret].pin for secret in changed if secret in state.secrets]
    make_present(state, list(changed.values()))
    if command.copy is not None and command.copy.sources is not None:  # a failed attempt has ended its deploy jobs
        for service in pruned_by(state, pruned, (command.copy.project,)):
            remove_service(state, service, command.at_ms)
    before = {service: state.services.get(service) for service in ids}
    changes = [_put(state, at, entry, pins[entry.spec.id], command) for entry in command.entries]
    approves = not command.is_edit and is_unlimited(state, command.actor)
    if record_approvals(state, (entry.spec for entry in command.entries), approves=approves):
        touch(state, at)
    existing = {service: record for service, record in before.items() if record is not None and not record.is_stopped}
    replaced = {one for one, old in existing.items() if old.current.template != state.services[one].current.template}
    restarted = restart_dependents(state, at, existing, replaced, command)
    changes = [restarted.get(change.service, change) for change in changes]
    pin_variables(state, changes, carried, outgoing)
    changes += _prune(state, pruned, command.at_ms)
    for service, record in before.items():
        changes += begin_jobs(state, record, service, command)
        if choose_home(state, service, None if record is None else record.spec, command.node):
            touch_plans(state, at)
    changes += roll_out_secret_users(state, at, {secret: carried[secret] for secret in changed}, command)
    begin_releases(state, command, before, changes)
    put_previews(state, previews, command)
    follow_deployed(state, at, command, before)
    if changed or command.copy is not None or any(change.action is not ChangeAction.NOTHING for change in changes):
        touch_plans(state, at)
    return HandlerResult(changes=tuple(changes), secrets=tuple(changed))


def _prune(state: ClusterState, services: Collection[ServiceId], at_ms: WallMs) -> list[ServiceChange]:
    needs = {service: needed_services(state, service) for service in services}
    changes = []
    for service in services:
        release = next_release(state, _existing(state, service).spec.project)
        changes.append(remove_service(state, service, at_ms, release=release, needs=needs[service]))
    return changes


def _template_for_jobs(state: ClusterState, entry: SpecEntry, pins: Pins) -> str:
    """Return the template hash of `entry`, altered if other secrets make it need new replicas."""
    record = state.services.get(entry.spec.id)
    is_same = record is None or has_same_secrets(state, record.current, entry.spec, pins)
    return entry.template if is_same else f"{entry.template}+s"


def pruned_by(state: ClusterState, named: Collection[ServiceId], projects: Collection[ProjectName]) -> list[ServiceId]:
    """Return the services of `projects` that a pruning deploy of `named` removes. Scheduled runs are kept."""
    records = state.service_table.of_projects(*projects)
    return [record.id for record in records if record.id not in named and not is_run(record.spec)]


def quota_changes_of_deploy(
    state: ClusterState, specs: Iterable[ServiceSpec], pruned: Iterable[ServiceId] = ()
) -> dict[ServiceId, ServiceSpec | None]:
    """Return a deploy's changes for `quotas.project_usage`, omitting unchanged services such as finished jobs."""
    found: dict[ServiceId, ServiceSpec | None] = dict.fromkeys(pruned)
    for spec in specs:
        record = state.services.get(spec.id)
        if record is None or not is_up_to_date(record, spec):
            found[spec.id] = as_scaled(record, spec)
    return found


def _check_spec(spec: ServiceSpec) -> None:
    # The proposer has already validated the spec. These are the limits that `apply` and the scheduler must be able to
    # rely on regardless.
    name = display_name(spec.id)
    if not 0 <= spec.replicas <= REPLICAS_MAX:
        raise CommandRejected("invalid_spec", f"{name} requests {spec.replicas} replicas; must be 0 to {REPLICAS_MAX}")
    for field in ("deadline_s", "before_timeout_s"):
        value = getattr(spec.deploy, field)
        if not 0 <= value <= DEADLINE_S_MAX:  # NaN fails too
            raise CommandRejected("invalid_spec", f"{name}: deploy.{field} is {value}; must be 0 to {DEADLINE_S_MAX:g}")


def _carried_secrets(state: ClusterState, at: StateRevision, command: PutServices) -> list[SecretRecord]:
    """Validate the secrets that come with a deploy and return their versions."""
    versions = new_versions(state, at, command.secrets, command, is_deployed=True) if command.secrets else []
    for secret, version in command.secret_versions.items():
        if any(one.secret == secret for one in command.secrets):
            raise CommandRejected("invalid_request", "the request names the same secret twice")
        stored = find_version(state, SecretPin(secret=secret, version=version))
        if stored is None:
            raise CommandRejected("conflict", f"the secret {secret} changed during the deploy; deploy again")
        versions.append(stored)
    return versions


def roll_out_secret_users(
    state: ClusterState, at: StateRevision, changed: Carried, command: Change
) -> list[ServiceChange]:
    """Roll out new replicas for services that use a `changed` secret. The ingress rereads its secrets itself."""
    changes = []
    for record in list(state.services.values()) if changed else ():
        pins = changed_pins(state, record, changed)
        if not pins or (record.is_stopped and state.schema < SchemaChange.SECRET_PINS):
            continue
        template = f"{record.current.template.partition('+')[0]}+s{at}"
        cause = "secret " + ", ".join(sorted(pins, key=lambda name: pins[name].secret))
        new = next_revision(state, record.spec, template, cause, command, secrets=record.current.secrets | pins)
        change = add_revision(state, new, is_stopped=record.is_stopped)
        if not record.is_stopped:
            changes += [change, *retry_pre_deploy_job(state, record, command)]
    return changes


def _put(state: ClusterState, at: StateRevision, entry: SpecEntry, pins: Pins, command: PutServices) -> ServiceChange:
    record = state.services.get(entry.spec.id)
    if record is not None and is_up_to_date(record, entry.spec) and pins == pins_of(state, record.current):
        return ServiceChange(service=record.id, action=ChangeAction.NOTHING, revision=record.current.revision)
    template = entry.template if record is None else _template_with_secrets(state, at, record, entry, pins)
    new = next_revision(state, entry.spec, template, "deploy", command, kind=RevisionKind.DEPLOY, secrets=pins)
    return add_revision(state, msgspec.structs.replace(new, note=command.note))


def has_same_secrets(state: ClusterState, revision: RevisionRecord, spec: ServiceSpec, pins: Pins) -> bool:
    """Return whether the replicas of `revision` have the values that those of `spec` would get from `pins`."""
    return replica_pins(revision.spec, pins_of(state, revision)) == replica_pins(spec, pins)


def _template_with_secrets(
    state: ClusterState, at: StateRevision, record: ServiceRecord, entry: SpecEntry, pins: Pins
) -> str:
    """Return the template of a deploy. Replicas follow their template, so one never stands for two sets of values."""
    template, base = _next_template(state, record, entry), record.base
    others = [one for one in record.revisions if not has_same_secrets(state, one, entry.spec, pins)]
    if state.schema < SchemaChange.SECRET_PINS or not others:
        return template
    is_undo = record.current in others and record.rollout.state is not RolloutState.COMPLETED
    if is_undo and base is not None and base not in others and base.template.partition("+")[0] == entry.template:
        return base.template  # its replicas may still be serving
    if state.schema < SchemaChange.KEPT_CONTAINERS:
        is_taken = any(other.template == template for other in others)
    else:  # the retry of a failed deploy only restarts its containers, which would keep the earlier values
        is_taken = any(container_key(other.template) == container_key(template) for other in others)
    return f"{entry.template}+s{at}" if is_taken else template


def is_up_to_date(record: ServiceRecord, spec: ServiceSpec) -> bool:
    """Return whether deploying `spec` is a no-op: it is already running and has not failed."""
    return (
        record.spec == as_scaled(record, spec)
        and not record.is_stopped
        and record.rollout.state is not RolloutState.FAILED
    )


def _next_template(state: ClusterState, record: ServiceRecord, entry: SpecEntry) -> str:
    # A restart gives an unchanged spec a new template (`<hash>+<nonce>`), so compare only the hash: a deploy that
    # changes nothing relevant keeps the allocations. After a failure the same deploy is a retry, which needs a new
    # template to replace the failed allocations.
    present = record.current.template
    if present.partition("+")[0] != entry.template:
        return entry.template
    if record.rollout.state is RolloutState.FAILED and not record.is_stopped:
        return restarted_template(state, present, f"r{record.current.revision + 1}")
    return present


def _restart(state: ClusterState, at: StateRevision, command: RestartService) -> HandlerResult:
    record = _existing(state, command.service)
    check_quotas(state, {record.id: record.spec})  # also starts a stopped service
    new = next_revision(
        state, record.spec, command.template, "restart", command, secrets=pins_of(state, record.current)
    )
    change = add_revision(state, new)
    touch_plans(state, at)
    jobs = retry_pre_deploy_job(state, record, command)
    dependents = restart_dependents(state, at, state.services, {record.id}, command)
    return HandlerResult(changes=(change, *jobs, *dependents.values()))


def _nothing(record: ServiceRecord) -> HandlerResult:
    change = ServiceChange(service=record.id, action=ChangeAction.NOTHING, revision=record.current.revision)
    return HandlerResult(changes=(change,))


def _scale(state: ClusterState, at: StateRevision, command: ScaleService) -> HandlerResult:
    record = _existing(state, command.service)
    if not 0 <= command.replicas <= REPLICAS_MAX:
        raise CommandRejected(
            "invalid_request", f"invalid replica count {command.replicas}: must be 0 to {REPLICAS_MAX}"
        )
    if command.replicas > 1 and record.spec.singleton is not None:
        what = f"{record.id} is a singleton and cannot have {command.replicas} replicas"
        raise CommandRejected("invalid_request", f"{what}; scale it to 1 or 0, or deploy it without `singleton`")
    if command.replicas > 1 and record.spec.postgres is not None:
        what = f"{display_name(record.id)} is a replicated database, which has one primary"
        raise CommandRejected("invalid_request", f"{what}; change `postgres.standbys` and deploy")
    check_limits(record, command.replicas)
    if command.replicas == record.spec.replicas:
        return _nothing(record)
    spec = msgspec.structs.replace(record.spec, replicas=command.replicas)
    if not record.is_stopped:
        check_quotas(state, {record.id: spec})
    if spec.scale is not None:
        return _scale_manually(state, at, record, command)
    cause = f"scale {record.spec.replicas} to {command.replicas}"
    new = next_revision(state, spec, record.current.template, cause, command)
    change = add_revision(state, new, is_stopped=record.is_stopped)
    touch_plans(state, at)
    return HandlerResult(changes=(change, *retry_pre_deploy_job(state, record, command)))


def _scale_manually(
    state: ClusterState, at: StateRevision, record: ServiceRecord, command: ScaleService
) -> HandlerResult:
    """Set an autoscaled service's count without a new revision; autoscaling continues from there."""
    scaling = ScalingRecord(at_ms=command.at_ms, reason="set manually", actor=command.actor)
    rollout = new_rollout(record.spec, record.current.revision, command.at_ms, base_of(state, record))
    if record.rollout.state is RolloutState.COMPLETED:
        record = msgspec.structs.replace(record, rollout=rollout)
    state.services[record.id] = with_replicas(record, command.replicas, scaling)
    return _changed(state, at, record)


def _set_stopped(state: ClusterState, at: StateRevision, command: StopService | StartService) -> HandlerResult:
    record = _existing(state, command.service)
    stop = isinstance(command, StopService)
    if stop:
        set_marks(state, at, subjects_of([record.spec]), "stop", command)
    if record.is_stopped == stop:
        return _nothing(record)
    if not stop:
        check_quotas(state, {record.id: record.spec})
    change = set_stopped(state, record.id, command.at_ms, is_stopped=stop)
    touch_plans(state, at)
    return HandlerResult(changes=(change, *retry_pre_deploy_job(state, record, command)))


def _promote(state: ClusterState, at: StateRevision, command: PromoteService) -> HandlerResult:
    record = _existing(state, command.service)
    if not record.is_staged or record.rollout.state is not RolloutState.AWAITING:
        why = {
            RolloutState.PROGRESSING: "it is not healthy yet"
            if record.is_staged
            else "it is already replacing the previous revision",
            RolloutState.FAILED: f"it failed: {record.rollout.message}",
            RolloutState.COMPLETED: "it is complete",
            RolloutState.AWAITING: "it is not a canary or blue-green rollout",
        }[record.rollout.state]
        number = record.current.revision
        raise CommandRejected("conflict", f"revision {number} of {display_name(record.id)} cannot be promoted: {why}")
    promote(state, record, command.at_ms)
    return _changed(state, at, record)


def promote(state: ClusterState, record: ServiceRecord, at_ms: WallMs) -> None:
    """Advance a staged revision to its next canary step, or let it replace the previous revision."""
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
    """Return the percentage of requests for each canary step."""
    return spec.deploy.canary_steps if spec.deploy.strategy is DeployStrategy.CANARY else ()


def _set_paused(state: ClusterState, at: StateRevision, command: PauseService | ResumeService) -> HandlerResult:
    record = _existing(state, command.service)
    pauses = isinstance(command, PauseService)
    if record.rollout.is_paused == pauses:
        return _nothing(record)
    if pauses and record.rollout.state in {RolloutState.COMPLETED, RolloutState.FAILED}:
        how = "is complete" if record.rollout.state is RolloutState.COMPLETED else "has failed"
        name = display_name(record.id)
        raise CommandRejected("conflict", f"{name} has no rollout to pause: revision {record.current.revision} {how}")
    # Time spent paused does not count against the deadline.
    rollout = msgspec.structs.replace(
        record.rollout, is_paused=pauses, deadline_at_ms=deadline_of(record.spec, command.at_ms)
    )
    state.services[record.id] = msgspec.structs.replace(record, updated_at_ms=command.at_ms, rollout=rollout)
    return _changed(state, at, record)


def _set_maintenance(
    state: ClusterState, at: StateRevision, command: BeginMaintenance | EndMaintenance
) -> HandlerResult:
    record = _existing(state, command.service)
    wanted = None
    if isinstance(command, BeginMaintenance):
        check_text("the message", command.message, length_max=TEXT_MAX, may_be_empty=True)
        since_ms = command.at_ms if record.maintenance is None else record.maintenance.since_ms
        wanted = MaintenanceRecord(since_ms=since_ms, actor=command.actor, message=command.message)
    if record.maintenance == wanted:
        return _nothing(record)
    state.services[record.id] = msgspec.structs.replace(record, maintenance=wanted)
    touch(state, at)  # does not affect scheduling
    return HandlerResult(
        changes=(ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision),)
    )


def _changed(state: ClusterState, at: StateRevision, record: ServiceRecord) -> HandlerResult:
    touch_plans(state, at)
    change = ServiceChange(service=record.id, action=ChangeAction.UPDATE, revision=record.current.revision)
    return HandlerResult(changes=(change,))


def _remove_together(state: ClusterState, at: StateRevision, command: RemoveServices) -> HandlerResult:
    projects = () if command.project is None else (command.project,)
    for project in projects:
        check_text("the project", project)
    check_unlocked(state, projects, command.lock, command.at_ms)
    if command.deletes_preview and command.project not in state.project_copies:
        raise CommandRejected("conflict", f"{command.project} is not a preview; nothing was removed")
    if missing := [display_name(one) for one in command.services if one not in state.services]:
        raise CommandRejected("not_found", f"there is no service {missing[0]}; nothing was removed")
    whole = sorted(one.id for one in state.services.values() if one.spec.project in projects)
    records = [state.services[one] for one in dict.fromkeys((*command.services, *whole))]
    if command.plain_volumes and command.project is not None:
        _make_volumes_plain(state, command.project, command.at_ms)
    set_marks(state, at, subjects_of((one.spec for one in records), projects), "removal", command)
    needs = {record.id: needed_services(state, record.id) for record in records}
    # Runs go last: removing a pre-deploy job first would fail its service's rollout, and might roll it back.
    for record in sorted(records, key=lambda one: is_run(one.spec)):
        if record.id in state.services:  # a deploy job goes with its service
            remove_service(state, record.id, command.at_ms, needs=needs[record.id])
    if records or command.plain_volumes or command.deletes_preview:
        touch_plans(state, at)
    changes = (
        ServiceChange(service=one.id, action=ChangeAction.REMOVE, revision=one.current.revision) for one in records
    )
    return HandlerResult(changes=tuple(changes))


def _make_volumes_plain(state: ClusterState, project: ProjectName, at_ms: WallMs) -> None:
    """End the replication of a project's databases, and ask for its volumes to leave the pool."""
    databases = {service: group for service, group in state.postgres.items() if service.startswith(f"{project}/")}
    for service, database in databases.items():
        # Otherwise this would set aside the standbys' copies just when one of them has to take over.
        is_serving = database.phase is GroupPhase.SERVING and database.since_ms is None
        is_lost = database.primary in lost_members(state, database)
        if database.primary_copy and (is_lost or not is_serving):
            raise CommandRejected(
                "conflict",
                f"{display_name(service)} has no working primary; nothing was removed. Try again once it is deployed "
                "and healthy",
            )
    for service, database in databases.items():
        dissolve_group(state, service, database.primary, at_ms)

    if (group := state.failover.get(project)) is not None:
        state.failover[project] = msgspec.structs.replace(group, is_emptying=True, failure="", retry_at_ms=None)
