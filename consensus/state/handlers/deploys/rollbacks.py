"""Handle rollbacks: of one service, and of a project's last release."""

from collections.abc import Sequence

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands import RollbackService, SpecEntry
from consensus.state.commands.base import Change
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.handlers.deploys.automatic_rollback import roll_back_followers
from consensus.state.handlers.deploys.jobs import end_jobs
from consensus.state.handlers.deploys.kept_protection import with_present_adaptations, with_present_failover
from consensus.state.handlers.deploys.order import set_marks, subjects_of
from consensus.state.handlers.deploys.releases import stamp_revisions
from consensus.state.handlers.deploys.revisions import add_revision, next_revision, set_stopped
from consensus.state.handlers.deploys.scaling import as_scaled
from consensus.state.handlers.deploys.spec_checks import check_relayed_ports, check_routes, check_secrets, check_writers
from consensus.state.handlers.deploys.variables import return_variables
from consensus.state.handlers.quotas import check_quotas
from consensus.state.handlers.results_and_validation import CommandRejected, HandlerResult, check_text, touch_plans
from consensus.state.handlers.secret_versions import restore_versions
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR
from consensus.state.queries.secrets.pins import pins_of
from consensus.state.queries.services.releases import (
    Targets,
    has_been_placed,
    is_safe_rollback,
    project_targets,
    services_of,
)
from consensus.state.records.services import ReleaseRecord, RevisionKind, RevisionRecord, ServiceRecord
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import SpecRevision, StateRevision, display_name
from orca.model.services.views import RolloutState
from orca.model.spec.service import ServiceSpec

_ALTERNATIVES = "deploy the earlier files, or roll back single services with `orca rollback SERVICE`"


def roll_back_service(
    state: ClusterState, at: StateRevision, record: ServiceRecord, command: RollbackService
) -> HandlerResult:
    """Redeploy an earlier revision of `record`. An automatic remediation takes its followers along."""
    kept = _kept_revision(record, command.to)
    if kept.revision == record.current.revision:
        raise CommandRejected("conflict", f"{display_name(record.id)} is already at revision {command.to}")
    wanted = with_present_failover(state, record, kept)
    if wanted.spec == record.spec != kept.spec and pins_of(state, wanted) == pins_of(state, record.current):
        key = "failover" if kept.spec.updates == record.spec.updates else "updates"
        raise CommandRejected(
            "conflict",
            f"revision {command.to} of {display_name(record.id)} differs only in `{key}`, which a rollback keeps; "
            "choose an earlier revision with --to, or change the setting in the file and deploy",
        )
    _check_restorable(state, [wanted])
    check_quotas(state, {record.id: as_scaled(record, wanted.spec)})
    set_marks(state, at, subjects_of([record.spec]), "rollback", command)
    is_automatic = command.actor == REMEDIATION_ACTOR
    followers = roll_back_followers(state, record, command.to, command.at_ms) if is_automatic else []
    change = restore_revision(state, wanted, command, is_stopped=False)
    return_variables(state, record.spec.project)
    touch_plans(state, at)
    return HandlerResult(changes=(change, *followers))


def roll_back_project(state: ClusterState, at: StateRevision, command: RollbackProject) -> HandlerResult:
    """Undo a project's last release, entirely or not at all. That is a release too, which can be undone in turn."""
    last = _last_release(state, command)
    targets = project_targets(state, command.project, last.number)
    starting = [record for record in map(state.services.get, last.stopped) if record is not None and record.is_stopped]
    unwanted = [*(service for service, to in targets.items() if to is None), *last.started]
    stopping = [record for record in map(state.services.get, unwanted) if record is not None and not record.is_stopped]
    if not (targets or starting or stopping):
        raise CommandRejected(
            "conflict",
            f"the last deploy of {command.project} has nothing left to undo; to go further back, {_ALTERNATIVES}",
        )
    restored = [_kept_revision(state.services[service], to) for service, to in targets.items() if to is not None]
    restored = [with_present_adaptations(state, state.services[earlier.spec.id], earlier) for earlier in restored]
    _check_something_remains(state, command, targets)
    _check_data_is_kept(state, restored)
    unrouted = without_contested_routes([record for record in stopping if not targets.get(record.id)], restored)
    _check_restorable(state, [*restored, *unrouted])
    _check_project_quota(state, [*restored, *(record.current for record in starting)], targets)
    set_marks(state, at, subjects_of((), (command.project,)), "rollback", command)
    changes = [
        restore_revision(state, revision, command, is_stopped=state.services[revision.spec.id].is_stopped)
        for revision in (*restored, *unrouted)
    ]
    stamp_revisions(state, [change.service for change in changes], last.number + 1, {})
    for record in stopping:
        end_jobs(state, record)
        changes.append(set_stopped(state, record.id, command.at_ms, is_stopped=True))
    changes += [set_stopped(state, record.id, command.at_ms, is_stopped=False) for record in starting]
    return_variables(state, command.project)
    proven = tuple(record.id for record in stopping if record.rollout.state is RolloutState.COMPLETED)
    state.releases[command.project] = ReleaseRecord(
        number=last.number + 1, stopped=proven, started=tuple(record.id for record in starting)
    )
    touch_plans(state, at)
    return HandlerResult(changes=tuple(dict.fromkeys(changes)))


def _last_release(state: ClusterState, command: RollbackProject) -> ReleaseRecord:
    project = command.project
    check_text("the project", project)
    if not services_of(state, project):
        raise CommandRejected("not_found", f"there is no project {project}")
    last = state.releases.get(project)
    if last is None:
        raise CommandRejected("not_found", f"{project} has not changed since the cluster was upgraded; {_ALTERNATIVES}")
    if last.number != command.release:
        raise CommandRejected("conflict", f"{project} was deployed or rolled back meanwhile; nothing was changed")
    if last.removed:
        names = ", ".join(map(display_name, last.removed))
        raise CommandRejected(
            "conflict", f"the last deploy removed {names}, which a rollback cannot bring back; {_ALTERNATIVES}"
        )
    return last


def _kept_revision(record: ServiceRecord, number: SpecRevision) -> RevisionRecord:
    found = record.find(number)
    if found is None:
        kept = ", ".join(str(revision.revision) for revision in record.revisions)
        raise CommandRejected("not_found", f"{display_name(record.id)} has no revision {number}; available: {kept}")
    return found


def without_contested_routes(
    stopping: Sequence[ServiceRecord], restored: Sequence[RevisionRecord]
) -> list[RevisionRecord]:
    """Return a revision for each new service that has to give back a route or a port. A stopped one would keep it."""
    claims = {route.claim for revision in restored for route in revision.spec.routes}
    ports = {number for revision in restored for number in revision.spec.relayed_ports}
    revisions = []
    for record in stopping:
        routes = tuple(route for route in record.spec.routes if route.claim not in claims)
        spec = _without_relayed_ports(replace(record.spec, routes=routes), ports)
        if spec != record.spec:
            revisions.append(replace(record.current, spec=spec))
    return revisions


def _without_relayed_ports(spec: ServiceSpec, numbers: set[int]) -> ServiceSpec:
    """Stop publishing these ports. The template can stay, because it was the ingress that published them."""
    ports = tuple(
        replace(port, host_port=None) if spec.is_relayed(port) and port.host_port in numbers else port
        for port in spec.ports
    )
    relayed_ports = tuple(number for number in spec.relayed_ports if number not in numbers)
    return replace(spec, ports=ports, relayed_ports=relayed_ports)


def _check_something_remains(state: ClusterState, command: RollbackProject, targets: Targets) -> None:
    """Undoing a project's first deploy would only take it down."""
    for record in services_of(state, command.project):
        first = record.revisions[0].release
        if targets.get(record.id) is not None or first is None or first.number != command.release:
            return
    raise CommandRejected("not_found", f"{command.project} has no earlier deploy to roll back to")


def _check_data_is_kept(state: ClusterState, restored: Sequence[RevisionRecord]) -> None:
    """Undoing a bad release must not, as a side effect, take a volume or its protection away."""
    for revision in restored:
        record = state.services[revision.spec.id]
        if has_been_placed(state, record) and not is_safe_rollback(record.spec, revision.spec):
            raise CommandRejected(
                "conflict",
                f"{display_name(record.id)} would lose a volume, or its failover, replication, standby or backups; "
                "nothing was changed. Deploy the earlier code with the present storage settings instead",
            )


def _check_restorable(state: ClusterState, revisions: Sequence[RevisionRecord]) -> None:
    check_routes(state, tuple(SpecEntry(spec=revision.spec, template=revision.template) for revision in revisions), [])
    for revision in revisions:
        check_secrets(state, revision.spec)
    check_relayed_ports(state, [revision.spec for revision in revisions], [])
    check_writers(state, [revision.spec for revision in revisions], [])


def _check_project_quota(state: ClusterState, running: Sequence[RevisionRecord], targets: Targets) -> None:
    specs = {revision.spec.id: as_scaled(state.services[revision.spec.id], revision.spec) for revision in running}
    check_quotas(state, {**dict.fromkeys(targets), **specs})


def restore_revision(
    state: ClusterState, source: RevisionRecord, command: Change, *, is_stopped: bool
) -> ServiceChange:
    """Make `source` current again. It keeps its template, and so any replicas of it that still run."""
    record = state.services.get(source.spec.id)  # a restore may bring back a removed service
    if record is not None:
        end_jobs(state, record)
    cause = f"rollback to {source.revision}"
    pins = pins_of(state, source)
    new = next_revision(state, source.spec, source.template, cause, command, kind=RevisionKind.ROLLBACK, secrets=pins)
    new = replace(new, release=source.release, variables=source.variables)
    change = add_revision(state, new, is_promoted=True, is_stopped=is_stopped)
    if record is not None:
        restore_versions(state, record.current, new)
    return change
