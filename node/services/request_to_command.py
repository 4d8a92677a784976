"""Validate user requests and turn them into Raft commands.

No I/O: the caller supplies times and IDs. A request rejected here changes nothing.
"""

import hashlib
from collections.abc import Callable, Collection, Iterator, Mapping
from types import MappingProxyType

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import PutServices, RollbackService, SpecEntry
from consensus.state.handlers.deploys.dependent_restarts import dependents_to_restart
from consensus.state.handlers.deploys.jobs import AFTER, BEFORE, job_id
from consensus.state.handlers.deploys.locks import lock_conflict
from consensus.state.handlers.deploys.scaling import as_scaled
from consensus.state.handlers.quotas import quota_violation
from consensus.state.handlers.services import has_same_secrets, is_up_to_date, pruned_by, quota_changes_of_deploy
from consensus.state.queries.failover.deploy_checks import failover_conflict
from consensus.state.queries.replicated_data.postgres_deploy_checks import deploy_conflict
from consensus.state.queries.secrets.own_secrets import is_own_name, own_names_in, own_secret_message, withheld
from consensus.state.queries.secrets.pins import Carried, Pins, changed_pins, deploy_pins, pins_of
from consensus.state.queries.volumes.writers import added_writers, writer_conflict
from consensus.state.records.services import RevisionRecord
from consensus.state.tables.services import has_host_ports, route_claims
from node.core.secrets.credential_masking import ciphertexts_in
from node.services.mount_summary import with_mounts
from node.services.spec_diff import field_changes, secret_changes
from orca.errors import ConflictError, InvalidRequestError, InvalidSpecError, NotFoundError, Problem
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.plans import ServicePlan
from orca.model.deploys.requests import ChangeAction, DeployRequest, RollbackRequest
from orca.model.ids import (
    BlobDigest,
    RequestId,
    SecretId,
    ServiceId,
    SpecRevision,
    StateRevision,
    display_name,
    service_id,
)
from orca.model.images.pins import UNBUILT, image_of, pin_of, with_image, without_alias, without_pin
from orca.model.images.references import parse_reference
from orca.model.secrets.references import (
    find_secret,
    ingress_secrets_of,
    missing_secret,
    secret_id,
    secrets_of,
    split_secret_id,
)
from orca.model.services.views import RolloutState
from orca.model.spec.service import TEMPLATE_DIGITS, ServiceSpec, blobs_of, template_hash, template_of
from orca.model.units import WallMs
from orca.specs.project_validation import check_services

SERVICES_MAX = 1000


def template_for(record: ServiceRecord | None, spec: ServiceSpec) -> str:
    """Return the template hash that `spec` has in this service.

    A revision that was pinned after its deploy keeps the hash that it had without the pin, and so does every spec
    that asks for the same containers. The same goes for a revision that was encrypted after its deploy.
    """
    digest, own = pin_of(spec).digest, template_hash(spec)
    revisions = () if record is None or not image_of(spec) else record.revisions
    pinned = [(one.spec, one.template.partition("+")[0]) for one in reversed(revisions) if pin_of(one.spec).digest]
    for other, template in pinned:
        if pin_of(other).digest == digest and _pinned_template(other) == _pinned_template(spec):
            return template
    for old in reversed(record.revisions) if record is not None and ciphertexts_in((spec,)) else ():
        if template_hash(old.spec) == own:
            return old.template.partition("+")[0]
    # An unresolved name may refer to a different image than the one its hash was later pinned to.
    while not digest and any(own == template for _, template in pinned):
        own = hashlib.sha256(own.encode()).hexdigest()[:TEMPLATE_DIGITS]
    return own


def _pinned_template(spec: ServiceSpec) -> bytes:
    return template_of(with_image(spec, parse_reference(without_alias(image_of(spec))).name))


def without_pins(request: DeployRequest) -> DeployRequest:
    """Drop what only the cluster may fill in. A client's pins may be stale, or belong to another project's image."""
    return msgspec.structs.replace(request, specs=tuple(without_pin(spec.as_written()) for spec in request.specs))


def _related_services(state: ClusterState, specs: tuple[ServiceSpec, ...]) -> Collection[ServiceRecord]:
    """Return the deployed services that `specs` could conflict with or depend on."""
    services = state.service_table
    related = services.where(has_host_ports)
    related += services.find(route_claims, (route.claim for spec in specs for route in spec.routes))
    related += services.of_projects(*(spec.project for spec in specs if spec.depends_on))
    return {record.id: record for record in related}.values()


def check_specs(
    state: ClusterState,
    specs: tuple[ServiceSpec, ...],
    has_blob: Callable[[BlobDigest], bool],
    secrets: Collection[SecretId] = (),
    *,
    prune: bool = False,
    keep: Collection[ServiceId] = (),
) -> None:
    """Raise InvalidSpecError with every problem that prevents deploying `specs`.

    `secrets` are the secrets that will exist in addition to those in `state`. With `prune`, the services that the
    deploy removes neither conflict with `specs` nor satisfy their dependencies.
    """
    if not specs:
        raise InvalidRequestError("no services in the request: `specs` must contain at least one")
    if len(specs) > SERVICES_MAX:
        raise InvalidRequestError(f"too many services in the request: {len(specs)} (maximum {SERVICES_MAX})")
    arriving = {spec.id for spec in specs}
    replaced = arriving.union(pruned_by(state, {*arriving, *keep}, {spec.project for spec in specs}) if prune else ())
    others = [record.spec for record in _related_services(state, specs) if record.id not in replaced]
    problems = (
        *check_services(specs, others),
        *_missing_secrets(state, specs, secrets),
        *_pruned_jobs(specs, replaced - arriving),
    )
    if problems:
        raise InvalidSpecError(
            f"{len(problems)} problem{'s' if len(problems) > 1 else ''} in the service specs; nothing was changed",
            problems=problems,
        )
    missing = [
        f"{display_name(spec.id)}: {digest}" for spec in specs for digest in blobs_of(spec) if not has_blob(digest)
    ]
    if missing:
        raise InvalidRequestError(
            "blobs missing on this node: " + "; ".join(missing) + "; upload them first with PUT /v1/blobs/<digest>"
        )


def _pruned_jobs(specs: tuple[ServiceSpec, ...], pruned: Collection[ServiceId]) -> Iterator[Problem]:
    for index, spec in enumerate(specs):
        for when, job in ((BEFORE, spec.deploy.before), (AFTER, spec.deploy.after)):
            if job is not None and job.service is not None and service_id(spec.project, job.service) in pruned:
                message = f"{display_name(spec.id)} runs {job.service}, which this deploy would prune"
                yield Problem(key=f"services[{index}].deploy.{when}", message=message, allowed="a service in the files")


def _missing_secrets(
    state: ClusterState, specs: tuple[ServiceSpec, ...], secrets: Collection[SecretId]
) -> Iterator[Problem]:
    for index, spec in enumerate(specs):
        for name in (*secrets_of(spec), *ingress_secrets_of(spec)):
            if secret_id(spec.project, name) not in secrets and is_own_name(state, spec.project, name):
                yield Problem(key=f"services[{index}]", message=own_secret_message(display_name(spec.id), name))
            elif find_secret(spec.project, name, lambda one: one in state.secrets or one in secrets) is None:
                usable = (one for one in state.secrets.keys() - withheld(state) if _is_for(one, spec))
                known = ", ".join(sorted(split_secret_id(one)[1] for one in usable)[:10])
                yield Problem(
                    key=f"services[{index}]",
                    message=missing_secret(spec, name),
                    allowed=known or "an existing secret",
                )


def _is_for(secret: SecretId, spec: ServiceSpec) -> bool:
    return split_secret_id(secret)[0] in {None, spec.project}


def check_locks(state: ClusterState, request: DeployRequest, now_ms: WallMs) -> None:
    """Raise ConflictError if another user has locked a project of `request`. Call it before any side effect."""
    refused = lock_conflict(state, sorted({spec.project for spec in request.specs}), request.lock, now_ms)
    if refused:
        raise ConflictError(refused)


def put_command(
    request: DeployRequest, request_id: RequestId, by: Author, at_ms: WallMs, state: ClusterState | None = None
) -> PutServices:
    """Return the command that deploys `request` onto `state`."""
    services = {} if state is None else state.services
    entries = tuple(SpecEntry(spec=spec, template=template_for(services.get(spec.id), spec)) for spec in request.specs)
    projects = tuple(sorted({spec.project for spec in request.specs})) if request.prune else ()
    return PutServices(
        request_id=request_id,
        at_ms=at_ms,
        actor=by.actor,
        origin=by.origin,
        entries=entries,
        prune_projects=projects,
        keep=request.keep,
        note=request.note,
        lock=request.lock,
        ticket=request.ticket,
        is_edit=request.keep_images,
    )


def default_rollback_target(record: ServiceRecord) -> SpecRevision | None:
    """Return the newest earlier revision with a different spec or other secrets.

    A restart also creates a revision, and rolling back to that would change nothing.
    """
    for revision in reversed(record.revisions[:-1]):
        if _differs(revision, record.current) or _has_other_secrets(revision, record):
            return revision.revision
    return None


def rollback_command(
    record: ServiceRecord, request: RollbackRequest, request_id: RequestId, by: Author, at_ms: WallMs
) -> RollbackService:
    """Return the command for a rollback."""
    to = default_rollback_target(record) if request.revision is None else request.revision
    if to is None:
        raise NotFoundError(f"{display_name(record.id)} has no earlier revision to roll back to")
    return RollbackService(
        request_id=request_id,
        at_ms=at_ms,
        actor=by.actor,
        origin=by.origin,
        service=record.id,
        to=SpecRevision(to),
    )


def check_rollback(state: ClusterState, record: ServiceRecord, to: SpecRevision) -> None:
    """Raise ConflictError if revision `to` uses a volume that another service has taken over.

    Raises InvalidSpecError if it refers to one of Orca's own secrets.
    """
    target = record.find(to)
    if target is None:
        return
    check_no_own_secrets(state, target)
    if reason := writer_conflict(added_writers(state, [target.spec])):
        raise ConflictError(reason)


def check_no_own_secrets(state: ClusterState, revision: RevisionRecord) -> None:
    """Raise InvalidSpecError if `revision` refers to one of Orca's own secrets."""
    subject = f"revision {revision.revision} of {display_name(revision.spec.id)}"
    for name in own_names_in(state, revision.spec):
        raise InvalidSpecError(own_secret_message(subject, name))


def rollback_warnings(record: ServiceRecord, to: SpecRevision) -> tuple[str, ...]:
    """Warn if a rollback cannot promise the image that the revision once ran."""
    target = record.find(to)
    if target is None or not image_of(target.spec) or pin_of(target.spec).digest:
        return ()
    what = f"revision {to} of {display_name(record.id)} has no pinned image"
    return (f"{what}; it runs whatever {image_of(target.spec)} refers to now",)


def _differs(one: RevisionRecord, other: RevisionRecord) -> bool:
    """Return whether two revisions have different specs, ignoring a pin that only one of them has."""
    digests = {pin_of(one.spec).digest, pin_of(other.spec).digest} - {""}
    return len(digests) > 1 or without_pin(one.spec) != without_pin(other.spec)


def _has_other_secrets(one: RevisionRecord, record: ServiceRecord) -> bool:
    """Return whether `one` is worth returning to for its secrets. The revisions after the base never completed."""
    base = record.rollout.base
    return (base is None or one.revision <= base) and bool(secret_changes(one.secrets, record.current.secrets))


def outdated_secret_warnings(state: ClusterState, service: ServiceId) -> tuple[str, ...]:
    """Warn if a service uses another value than the one that `orca secrets set` stored last."""
    record = state.services.get(service)
    pins = {} if record is None else record.current.secrets
    return tuple(
        f"{display_name(service)} now uses an earlier value of the secret {pin.secret}; its next deploy, or "
        "`orca secrets set`, replaces that value"
        for pin in pins.values()
        if pin != (present := state.secrets[pin.secret]).pin and not present.is_deployed
    )


def plan_services(
    state: ClusterState,
    request: DeployRequest,
    secrets: Mapping[SecretId, StateRevision | None] = MappingProxyType({}),
) -> tuple[ServicePlan, ...]:
    """Return what a deploy of `request` changes, without the placements.

    `secrets` come with the deploy, each with the stored version that has its value, or None for a new value.
    """
    unstored = StateRevision(state.revision + 1)
    carried = {secret: version or unstored for secret, version in secrets.items()}
    arriving = frozenset(spec.id for spec in request.specs)
    plans = [
        with_mounts(state, _with_digest(_plan_one(state, spec, deploy_pins(state, spec, carried)), spec), spec)
        for spec in request.specs
    ]
    running = (one for one in request.specs if one.id in state.services and not state.services[one.id].is_stopped)
    restarted = dependents_to_restart(running, {plan.service for plan in plans if plan.replaces_copies})
    plans = [
        msgspec.structs.replace(plan, action=ChangeAction.UPDATE, replaces_copies=True)
        if plan.service in restarted
        else plan
        for plan in plans
    ]
    pruned = pruned_services(state, request)
    plans += _plan_secret_users(state, carried, {*arriving, *pruned})
    if pruned:
        plans += [
            ServicePlan(service=name, action=ChangeAction.REMOVE, fields=field_changes(state.services[name].spec, None))
            for name in sorted(pruned)
        ]
    return tuple(plans)


def _plan_secret_users(state: ClusterState, carried: Carried, planned: Collection[ServiceId]) -> Iterator[ServicePlan]:
    """Plan the services outside the deploy that share one of its changed secrets."""
    changed = {one: at for one, at in carried.items() if one not in state.secrets or state.secrets[one].version != at}
    for record in state.services.values() if changed else ():
        if record.id not in planned and not record.is_stopped and (pins := changed_pins(state, record, changed)):
            fields = secret_changes(pins_of(state, record.current), pins, StateRevision(state.revision + 1))
            plan = ServicePlan(service=record.id, action=ChangeAction.UPDATE, fields=fields, replaces_copies=True)
            yield with_mounts(state, plan, record.spec)


def _with_digest(plan: ServicePlan, spec: ServiceSpec) -> ServicePlan:
    digest = pin_of(spec).digest
    return plan if digest == UNBUILT else msgspec.structs.replace(plan, image_digest=digest)


def pruned_services(state: ClusterState, request: DeployRequest) -> list[ServiceId]:
    """Return the services that `request` removes."""
    if not request.prune:
        return []
    named = {spec.id for spec in request.specs}.union(request.keep)
    return pruned_by(state, named, {spec.project for spec in request.specs})


def _plan_one(state: ClusterState, spec: ServiceSpec, pins: Pins) -> ServicePlan:
    record = state.services.get(spec.id)
    spec = as_scaled(record, spec)
    if record is None:
        return ServicePlan(
            service=spec.id,
            action=ChangeAction.CREATE,
            fields=field_changes(None, spec),
            replaces_copies=False,
            job_before=_job(spec, BEFORE),
            job_after=_job(spec, AFTER),
        )
    secrets = secret_changes(pins_of(state, record.current), pins, StateRevision(state.revision + 1))
    if is_up_to_date(record, spec) and not secrets:
        return ServicePlan(service=spec.id, action=ChangeAction.NOTHING)
    is_other = record.current.template.partition("+")[0] != template_for(record, spec)
    is_other = is_other or not has_same_secrets(state, record.current, spec, pins)
    replaces = (is_other or record.rollout.state is RolloutState.FAILED) and not record.is_stopped
    return ServicePlan(
        service=spec.id,
        action=ChangeAction.UPDATE,
        fields=(*field_changes(record.spec, spec), *secrets),
        replaces_copies=replaces,
        job_before=_job(spec, BEFORE) if replaces else None,
        job_after=_job(spec, AFTER) if replaces else None,
    )


def _job(spec: ServiceSpec, when: str) -> ServiceId | None:
    asked = spec.deploy.before if when == BEFORE else spec.deploy.after
    return None if asked is None or not spec.replicas else job_id(spec, when)


def quota_refused(state: ClusterState, request: DeployRequest) -> str:
    """Return the reason why a quota rejects `request`, or an empty string."""
    pruned = pruned_services(state, request)
    preview = None if request.copy is None else request.specs[0].project
    return quota_violation(state, quota_changes_of_deploy(state, request.specs, pruned), preview)


def review_writers(state: ClusterState, planned: ClusterState, request: DeployRequest) -> tuple[str, tuple[str, ...]]:
    """Return why the writers that `request` adds reject it, if they do, and warnings about the allowed ones.

    `planned` is `state` with the volume reservations of the deploy.
    """
    leaving = pruned_services(state, request)
    added = list(added_writers(state, request.specs, leaving, planned))
    warnings = dict.fromkeys(one.describe() for one in added if not one.is_forbidden)
    conflict = writer_conflict(added, {spec.id for spec in request.specs})
    conflict = conflict or deploy_conflict(state, request.specs, leaving)
    return conflict or failover_conflict(state, request.specs, leaving), tuple(warnings)
