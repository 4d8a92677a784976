"""Turn a deploy that asks for a rehearsal into the command that begins an update. Never blocks."""

from collections.abc import Mapping, Sequence

from msgspec.structs import asdict

from consensus.scheduler.context import SchedulingContext
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import PutServices
from consensus.state.commands.updates import BeginUpdate, ControlStage
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.services import pruned_by
from consensus.state.handlers.updates.phases import deploy_release
from consensus.state.queries.access.preview_names import SEPARATOR
from consensus.state.queries.services.releases import services_of
from consensus.state.records.services import ServiceRecord
from node.core.state.proposer import raise_if_rejected
from node.services.updates.obstacles import data_of, disturbance, lasting_obstacles, layout_obstacles
from orca.errors import ConflictError, InvalidRequestError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import NodeId, ProjectName, ServiceId, StateRevision
from orca.model.images.pins import pin_of, without_pin
from orca.model.nodes.facts import NodeFacts
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.updates.progress import RehearsalRequest
from orca.model.updates.setting import UpdateMode, UpdateSetting


def check_rehearsal(state: ClusterState, request: DeployRequest) -> None:
    """Raise an error if `request` is no release of one project that runs already."""
    projects = sorted({spec.project for spec in request.specs})
    if len(projects) != 1 or request.copy is not None or any(map(is_run, request.specs)):
        raise InvalidRequestError("a rehearsed deploy has the services of exactly one project, which is not a preview")
    if all(record.is_stopped for record in services_of(state, projects[0])):
        raise ConflictError(
            f"{projects[0]} does not run, so a rehearsal has nothing to compare with", hint="deploy it without one"
        )


def automatic_update_conflict(state: ClusterState, nodes: Mapping[NodeId, NodeFacts], request: DeployRequest) -> str:
    """Return why a deploy must not turn `updates: auto` on; empty if it may, or does not."""
    for project in sorted({spec.project for spec in request.specs if _is_automatic(spec)}):
        specs = {record.id: record.spec for record in services_of(state, project)}
        if any(map(_is_automatic, specs.values())):
            continue  # an obstacle that has appeared since must not block a deploy; `orca updates` shows it
        for service in pruned_by(state, request.keep, (project,) if request.prune else ()):
            del specs[service]
        specs.update((spec.id, spec) for spec in request.specs if spec.project == project)
        if obstacles := layout_obstacles(state, nodes, list(specs.values())):
            return f"{project} cannot have `updates: auto`: {'; '.join(obstacles)}. `updates: notify` always works"
    return ""


def _is_automatic(spec: ServiceSpec) -> bool:
    return spec.updates is not None and spec.updates.mode is UpdateMode.AUTO


def state_after(state: ClusterState, release: PutServices) -> ClusterState:
    """Return a copy of `state` in which `release` is deployed. Raises the error that would reject it."""
    after = ClusterState(**asdict(state.freeze()))
    at = StateRevision(max(state.revision, release.ticket) + 1)
    try:
        deploy_release(after, at, release)
    except CommandRejected as refusal:
        raise_if_rejected(Outcome(revision=at, error=refusal.error, message=refusal.message))
    return after


def begin_command(
    situation: SchedulingContext, release: PutServices, asked: RehearsalRequest, nonce: str
) -> BeginUpdate | None:
    """Return the command, or None if the release changes nothing. `nonce` names its preview. Raises OrcaError."""
    state = situation.state
    project = release.entries[0].spec.project
    before = services_of(state, project)
    after = services_of(state_after(state, release), project)
    if {record.id: record.current for record in before} == {record.id: record.current for record in after}:
        return None

    specs = [record.spec for record in after]
    if obstacles := lasting_obstacles(state, situation.observed.nodes, project, specs):
        raise ConflictError(f"{project} cannot be rehearsed: {'; '.join(obstacles)}", hint="nothing was changed")
    if reason := disturbance(situation, project, release.lock):
        raise ConflictError(f"{project} cannot be updated now: {reason}", hint="nothing was changed")

    setting = next((spec.updates for spec in specs if spec.updates is not None), UpdateSetting())
    present_digests = {record.id: pin_of(record.spec).digest for record in before}
    digests = {spec.id: pin_of(spec).digest for spec in specs}
    label = "".join(filter(str.isalnum, nonce.lower()))[-6:]
    has_data = bool(data_of([record.spec for record in (*before, *after)]))
    return BeginUpdate(
        request_id=release.request_id,
        at_ms=release.at_ms,
        actor=release.actor,
        origin=release.origin,
        project=project,
        release=release,
        preview=ProjectName(f"{project}{SEPARATOR}update-{label}"),
        check=asked.check or setting.check,
        downtime_s=asked.downtime_s or setting.downtime_s,
        has_data=has_data,
        images={service: digest for service, digest in digests.items() if digest != present_digests.get(service, "")},
        is_images_only=_without_images(before) == _without_images(after),
        exempt=(*setting.exempt, *asked.exempt),
        budget_bytes=(asked.budget_bytes or setting.budget_bytes) if has_data else None,
        allows_outgoing=asked.allows_outgoing or setting.allows_outgoing,
        unchanged=_unchanged(before, after) if has_data else (),
        control=ControlStage.SURVEYING if has_data and project in state.failover else None,
    )


def _unchanged(before: Sequence[ServiceRecord], after: Sequence[ServiceRecord]) -> tuple[ServiceId, ...]:
    """Return the services that run both before and after the release, with the same containers."""
    templates = {record.id: record.current.template for record in after if not record.is_stopped}
    running = (record for record in before if not record.is_stopped and not record.spec.is_job)
    return tuple(sorted(record.id for record in running if templates.get(record.id) == record.current.template))


def _without_images(services: Sequence[ServiceRecord]) -> object:
    return {record.id: (without_pin(record.spec), record.current.secrets) for record in services}
