"""Run a one-off command with its standard streams connected to the local terminal."""

from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Final

import trio

from orca.client import NodeClient
from orca.client.attach import attach
from orca.client.task_scope import task_scope
from orca.commands.exec import ExecOptions, Terminal
from orca.commands.progress import Report
from orca.commands.rollout_tracker import Goal
from orca.commands.rollout_waiter import wait_for
from orca.commands.run_one_off import start_run
from orca.commands.terminal_relay import relay
from orca.errors import DeployFailedError, NodeUnreachableError, NotAvailableError, OrcaError
from orca.model.ids import AllocationId, ServiceId
from orca.model.replicas.allocation import TERMINAL_PHASES, DesiredStatus
from orca.model.services.views import AllocationView
from orca.model.spec.attached_run import as_attached
from orca.model.spec.service import ServiceSpec

_REPORT_S: Final = 5.0
"""The time by which a run's stream and its status, which travel separately, may be apart."""
_REMOVAL_S: Final = 10.0
_RETRY_S: Final = 0.5


async def run_attached(
    client: NodeClient,
    spec: ServiceSpec,
    options: ExecOptions,
    terminal: Terminal,
    report: Report,
    on_start: Callable[[], None],
) -> int:
    """Run the job and return its exit code, once all of its output was written. Raises OrcaError otherwise.

    The job is removed, unless the connection was lost: that must not interrupt a migration.
    """
    has_started = is_kept = False
    try:
        goal = await start_run(client, as_attached(spec), report)
        async with task_scope() as tasks, AsyncExitStack() as stack:
            starting = trio.CancelScope()
            tasks.start_soon(_report_start, client, goal, report, starting)
            replica = await _wait_for_replica(client, spec.id, lambda view: view.desired is DesiredStatus.RUNNING)
            channel = await stack.enter_async_context(
                attach(
                    client, replica, tty=options.tty, stdin=options.stdin, rows=terminal.rows, columns=terminal.columns
                )
            )
            await channel.receive()
            starting.cancel()
            has_started = True
            on_start()
            code = await relay(channel, terminal, stdin=options.stdin, tty=options.tty)
        with trio.move_on_after(_REPORT_S), suppress(OrcaError):  # or the events would show it as stopped
            await _wait_for_replica(client, spec.id, lambda view: view.phase in TERMINAL_PHASES)
    except NodeUnreachableError as error:
        if not has_started:
            raise
        is_kept = True
        raise NodeUnreachableError(
            f"the output is incomplete: {error.message}",
            hint=f"the command may still be running; check `orca status {spec.id}` before you repeat it",
        ) from error
    finally:
        if not is_kept:
            with trio.move_on_after(_REMOVAL_S, shield=True), suppress(OrcaError):  # a later run prunes it
                await client.remove(spec.id)
    return code


async def _report_start(client: NodeClient, goal: Goal, report: Report, starting: trio.CancelScope) -> None:
    """Report progress until `starting` is cancelled. Raises DeployFailedError if the run cannot start."""
    with starting:
        outcome = await wait_for(client, (goal,), report)
        if any(replica.exit_code is not None for view in outcome.services for replica in view.allocations):
            return  # it has run, so its stream has the result
        raise outcome.error() or DeployFailedError(
            "the run was stopped before it started", hint="`orca events` shows why"
        )


async def _wait_for_replica(
    client: NodeClient, service: ServiceId, is_wanted: Callable[[AllocationView], bool]
) -> AllocationId:
    """Wait until the service has a wanted replica, reconnecting as needed. The caller limits the wait."""
    while True:
        with suppress(NodeUnreachableError, NotAvailableError):
            async with client.watch_services((service,)) as replies:
                async for reply in replies:
                    for replica in (replica for view in reply.services for replica in view.allocations):
                        if is_wanted(replica):
                            return replica.id
        await trio.sleep(_RETRY_S)
