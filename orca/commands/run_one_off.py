"""`orca run`: run a one-off command in a temporary replica.

A run is an ordinary job: a service with one replica that never restarts, a generated name and the label `one-off`. The
waiting client removes it. Runs that are detached or have lost their client remain for inspection; each project keeps
its latest `RUNS_KEPT` finished runs.

The CLI attaches to a run (`attached_run`), and reads its log only on older nodes.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.client.api import fresh_request_id
from orca.commands.deploy import DeployInput
from orca.commands.deploy_docker_credentials import with_docker_logins
from orca.commands.logged_output import LoggedOutput
from orca.commands.name_resolution import resolve_service
from orca.commands.progress import Accepted, Report, SpecWarning
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.commands.rollout_waiter import WaitOutcome, wait_for
from orca.errors import (
    DeployFailedError,
    InvalidRequestError,
    NodeUnreachableError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
)
from orca.model.allocation import TERMINAL_PHASES
from orca.model.core_api_view import DeployRequest, LogRecord, ServiceView
from orca.model.ids import DEFAULT_PROJECT, ProjectName, ServiceId, ServiceName
from orca.model.job_derivation import ONE_OFF, one_off_of, with_command
from orca.model.run_names import ONE_OFF_RUNS_KEPT, runs_to_prune
from orca.model.spec import (
    ContainerImage,
    Resources,
    ServiceSpec,
    WasmModule,
    WasmWorld,
)
from orca.model.units import WallMs

RUNS_KEPT: Final = ONE_OFF_RUNS_KEPT
_POLL_S: Final = 0.2
_REMOVAL_S: Final = 10.0
_LOG_SILENCE_S: Final = 30.0
"""The longest wait for the next of a finished run's remaining lines."""

ShowLine = Callable[[LogRecord], None]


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
    services = (await client.services()).services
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
    job = one_off_of(base, target, suffix)
    return msgspec.structs.replace(
        job,
        source=with_command(base.source, command),
        env={**base.env, **options.env},
        resources=msgspec.structs.replace(
            base.resources,
            cpu_milli=base.resources.cpu_milli if given.cpu_milli is None else given.cpu_milli,
            memory_bytes=base.resources.memory_bytes if given.memory_bytes is None else given.memory_bytes,
        ),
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


async def run_to_completion(
    client: NodeClient, spec: ServiceSpec, show: ShowLine, report: Report, *, is_verified: bool = False
) -> RunOutcome:
    """Start the job, stream its log to `show`, remove it, and return its exit code.

    The job is also removed on cancellation. Raises DeployFailedError if the command never ran or its result is unknown,
    and with `is_verified` if the lines may differ from what it wrote to stdout.
    """
    shown, problem = LoggedOutput(spec.log), ""

    def record_and_show(record: LogRecord) -> None:
        shown.add(record)
        show(record)

    try:
        goal = await start_run(client, spec, report)
        output = _Output(client, spec.id, record_and_show)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(output.follow)
            wait = await wait_for(client, (goal,), report)
            nursery.cancel_scope.cancel()
        if not await output.read_rest():
            report(SpecWarning(text="the output may be incomplete: the node did not send the rest of the log"))
        if is_verified:
            problem = shown.problem or await _compare_with_log(client, spec, shown)
    finally:
        with trio.move_on_after(_REMOVAL_S, shield=True):
            await _remove(client, spec.id)
    code = _exit_code(wait)
    if problem and code == 0:
        raise DeployFailedError(
            f"the command succeeded, but its output may be corrupt: {problem}",
            hint="do not rely on this output; `orca run` delivers exact bytes once every node is upgraded",
        )
    return RunOutcome(service=spec.id, exit_code=code)


async def _compare_with_log(client: NodeClient, spec: ServiceSpec, shown: LoggedOutput) -> str:
    """Read the finished log in one go, and return how `shown` differs from it."""
    logged = LoggedOutput(spec.log)
    async with client.logs(service=spec.id) as records:
        async for record in records:
            if record.stream == "orca":
                return record.text
            logged.add(record)
    return "" if logged.digest() == shown.digest() else "lines were lost or repeated"


def _exit_code(wait: WaitOutcome) -> int:
    error = wait.error()
    if error is None:
        if any(one.is_stopped for one in wait.services):
            raise DeployFailedError("the run was stopped before it finished", hint="`orca events` shows why")
        return 0
    failed = [replica for failure in wait.failures for replica in failure.unhealthy if replica.phase in TERMINAL_PHASES]
    codes = [replica.exit_code for replica in failed if replica.exit_code]
    if not codes:
        raise error
    return codes[-1]


class _Output:
    """Delivers each log line of a run exactly once, across reconnects."""

    def __init__(self, client: NodeClient, service: ServiceId, show: ShowLine) -> None:
        self._client = client
        self._service = service
        self._show = show
        self._last_ms: WallMs | None = None
        self._at_last_ms: Counter[tuple[str, str]] = Counter()

    async def follow(self) -> None:
        """Stream lines until cancelled."""
        while True:
            # The node does not know the job yet or is briefly unreachable; `wait_for` reports that.
            with suppress(NotFoundError, NodeUnreachableError, NotAvailableError):
                await self._read(is_followed=True)
            await trio.sleep(_POLL_S)

    async def read_rest(self) -> bool:
        """Read the remaining lines, however long that takes while they keep coming. Return whether all were read."""
        # An error is not raised, because the exit code matters more.
        with (
            trio.move_on_after(_LOG_SILENCE_S) as silence,
            suppress(NotFoundError, NodeUnreachableError, NotAvailableError),
        ):
            await self._read(is_followed=False, silence=silence)
            return True
        return False

    async def _read(self, *, is_followed: bool, silence: trio.CancelScope | None = None) -> None:
        # Lines can share a millisecond, so re-read the last one and deduplicate by content.
        again = self._at_last_ms.copy()
        last_ms = self._last_ms
        since_ms = None if last_ms is None else WallMs(last_ms - 1)
        async with self._client.logs(service=self._service, follow=is_followed, since_ms=since_ms) as records:
            async for record in records:
                key = (record.stream, record.text)
                if record.at_ms == last_ms and again[key] > 0:
                    again[key] -= 1
                    continue
                if self._last_ms is None or record.at_ms > self._last_ms:
                    self._last_ms = record.at_ms
                    self._at_last_ms.clear()
                if record.at_ms == self._last_ms:
                    self._at_last_ms[key] += 1
                self._show(record)
                if silence is not None:
                    silence.relative_deadline = _LOG_SILENCE_S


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
