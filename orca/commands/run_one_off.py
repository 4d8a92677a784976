"""`orca run`: run a one-off command in a temporary replica.

A run is an ordinary job: a service with one replica that never restarts, a generated name and the label `one-off`. The
waiting client removes it. Runs that are detached or have lost their client remain for inspection; each project keeps
its latest `ONE_OFF_RUNS_KEPT` finished runs. `attached_run` connects a run to the terminal.
"""

import re
from collections.abc import Iterable

import msgspec

from orca.client import NodeClient
from orca.client.api import fresh_request_id
from orca.commands.deploy import DeployInput
from orca.commands.deploy_docker_credentials import with_docker_logins
from orca.commands.name_resolution import resolve_service
from orca.commands.progress import Accepted, Report, SpecWarning
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.errors import InvalidRequestError, NotFoundError, OrcaError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceId, ServiceName
from orca.model.services.run_names import runs_to_prune
from orca.model.services.views import ServiceView
from orca.model.spec.job_derivation import ONE_OFF, one_off_of, with_command
from orca.model.spec.service import ContainerImage, Reservation, Resources, ServiceSpec, WasmModule, WasmWorld


class RunOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Options of a run. `project` applies when running an image; `node` is a node name or ID."""

    project: ProjectName = DEFAULT_PROJECT
    env: dict[str, str] = {}
    resources: Resources = Resources()
    node: str | None = None


class RunOutcome(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The run's service and its exit code, which is None if detached."""

    service: ServiceId
    exit_code: int | None = None


async def make_run(client: NodeClient, target: str, command: tuple[str, ...], options: RunOptions) -> ServiceSpec:
    """Build the spec that runs `command` in `target`, a service or else an image. Also prune old runs.

    Raises AmbiguousNameError, or InvalidRequestError if the target cannot run a command.
    """
    # Unlike the list of services, the status rejects a node that is too old to attach to before the command starts.
    services = (await client.status()).services
    try:
        own = [one for one in services if (one.project, one.name) == (options.project, target)]
        found = resolve_service(target, own or services)
    except NotFoundError:
        base = ServiceSpec(
            name=ServiceName(_stem(target)), project=options.project, source=ContainerImage(image=target)
        )
    else:
        base = (await client.service(found.id)).spec
    spec = run_of(base, target, command, options, fresh_request_id()[:6])
    await _prune_old_runs(client, services, spec.project)
    return spec


def run_of(base: ServiceSpec, target: str, command: tuple[str, ...], options: RunOptions, suffix: str) -> ServiceSpec:
    """Derive the job that runs `command` once in `base`."""
    if isinstance(base.source, WasmModule) and base.source.world is WasmWorld.HTTP:
        raise InvalidRequestError(f"{target} is an HTTP module and cannot run a command")
    given = options.resources
    limits = msgspec.structs.replace(
        base.resources,
        cpu_milli=base.resources.cpu_milli if given.cpu_milli is None else given.cpu_milli,
        memory_bytes=base.resources.memory_bytes if given.memory_bytes is None else given.memory_bytes,
    )
    # An option that raises a limit reserves more only for a service that reserves its limits.
    reserves_limits = base.resources.reserved is None and base.resources.reservation != Reservation()
    job = one_off_of(base, target, suffix)
    return msgspec.structs.replace(
        job,
        source=with_command(base.source, command),
        env={**base.env, **options.env},
        resources=limits if reserves_limits else limits.reserving(base.resources.reservation),
        placement=msgspec.structs.replace(job.placement, node=options.node or base.placement.node),
    )


async def start_run(client: NodeClient, spec: ServiceSpec, report: Report) -> Goal:
    """Deploy the job and return the goal to wait for."""
    given = await with_docker_logins(DeployInput(specs=(spec,)))
    reply = await client.deploy(DeployRequest(specs=(spec,), note="orca run", logins=given.logins))
    for warning in (*given.warnings, *reply.warnings):
        report(SpecWarning(text=warning))
    report(Accepted(changes=reply.changes))
    return Goal(service=spec.id, kind=GoalKind.HEALTHY, revision=reply.changes[0].revision)


async def _prune_old_runs(client: NodeClient, services: Iterable[ServiceView], project: ProjectName) -> None:
    for service in runs_to_prune(services, project):
        try:
            spec = (await client.service(service)).spec
        except NotFoundError:
            continue  # removed concurrently
        if ONE_OFF in spec.labels:
            await _remove(client, service)


async def _remove(client: NodeClient, service: ServiceId) -> None:
    try:
        await client.remove(service)
    except OrcaError:
        # Never deployed, already removed, or the node is unreachable. A leftover job exits and is pruned later.
        return


def _stem(image: str) -> str:
    """Derive a name from an image: `web-app` for `ghcr.io/acme/Web_App:2`."""
    last = image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    return re.sub(r"[^a-z0-9]+", "-", last.lower()).strip("-") or "image"
