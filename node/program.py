"""The process of a node: from its settings to the signal that ends it."""

import os
import resource
import signal
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import structlog
import trio

from node.addresses import with_addresses
from node.agent import Agent
from node.logging import configure_logging
from node.proxy.succession import succession
from node.sources import SystemClock, SystemIds
from node.store.directory import DataDirectory
from node.store.environment import Environment
from node.store.identity import check_not_half_restored, read_identity
from node.store.log_store import FileLogStore
from node.trust.parts import StartedTrust
from orca.client.discover import default_data_dir
from orca.config import NodeConfig
from orca.model.backup import RestoreOptions
from orca.model.join_token import JoinOptions
from orca.model.view import NodeView

_log = structlog.get_logger("orca.node")
_ServeNode = Callable[..., Awaitable[None]]
CLOSE_REST_S: Final = 10.0
"""Ports that services ask for are opened soon after the start; who inherited more than that closes the rest."""


def run_node(
    config: NodeConfig,
    announce: Callable[[NodeView], None] = lambda _: None,
    join: JoinOptions | None = None,
    restore: RestoreOptions | None = None,
) -> None:
    """Run a node in this process until SIGTERM or Ctrl-C; `announce` gets its description once it answers.

    It parts with its clients first, unless it is told twice. With SIGUSR2 it does so and begins anew, in this process
    and from the program's files as they are then, without having closed a port of the ingress.

    With `join` it becomes a node of that cluster first, with `restore` the first one of a restored cluster. Raises
    the errors of `orca.errors` that keep it from starting: a locked or damaged data directory, a port that is taken, a
    join or a backup that was refused.
    """
    assert __debug__, "a node does not run under python -O: its asserts are what stops it when it is wrong"
    configure_logging(config.log_format)
    # What it has in memory are the keys of the cluster: a crash leaves no image of that on disk.
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    # systemd and most shells begin with 1,024: five hundred clients would leave none for the log and the mesh.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    trio.run(_run_until_told, partial(serve_node, config, join=join, restore=restore), announce)
    if succession().has_heir:
        succession().begin_anew()


async def join_node(config: NodeConfig, join: JoinOptions) -> None:
    """Make the data directory of `config` that of a node of the cluster, and run nothing."""
    from node.trust.entering import enter_cluster

    configure_logging(config.log_format)
    with (
        DataDirectory.open(data_dir_of(config)) as directory,
        Environment.open(directory, map_bytes_max=config.store.map_bytes_max) as environment,
    ):
        name = config.name or socket.gethostname()
        await enter_cluster(config, join, environment, SystemClock(), SystemIds(), name)


async def _run_until_told(serve: _ServeNode, announce: Callable[[NodeView], None]) -> None:
    told = trio.Event()
    async with trio.open_nursery() as nursery:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGUSR2) as signals:
            started = trio.Event()
            nursery.start_soon(_serve, partial(serve, told=told), nursery.cancel_scope, announce, started)
            nursery.start_soon(_close_rest, started)
            async for number in signals:
                is_second, heir = told.is_set(), number == signal.SIGUSR2
                succession().has_heir = heir
                told.set()
                _log.info(
                    "beginning anew" if heir else "stopping; what runs in containers goes on",
                    signal=signal.Signals(number).name,
                )
                if is_second or not started.is_set():
                    break
            nursery.cancel_scope.cancel()


async def _close_rest(started: trio.Event) -> None:
    await started.wait()
    await trio.sleep(CLOSE_REST_S)
    succession().close_rest()


async def _serve(
    serve: _ServeNode, scope: trio.CancelScope, announce: Callable[[NodeView], None], started: trio.Event
) -> None:
    try:
        async with trio.open_nursery() as nursery:
            announce(await nursery.start(serve))
            started.set()
    finally:
        scope.cancel()


def data_dir_of(config: NodeConfig) -> Path:
    """Where the state of a node with `config` lives."""
    return Path(config.data_dir).absolute() if config.data_dir else default_data_dir(os.environ)


async def serve_node(
    config: NodeConfig,
    *,
    join: JoinOptions | None = None,
    restore: RestoreOptions | None = None,
    told: trio.Event | None = None,
    task_status: trio.TaskStatus[NodeView] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Be a node until cancelled, or until it is `told` to stop and has done so.

    `started` gives its own description once it answers. With `join`, join first; with `restore`, make the directory
    that of a restored cluster first.
    """
    with (
        DataDirectory.open(data_dir_of(config)) as directory,
        Environment.open(directory, map_bytes_max=config.store.map_bytes_max) as environment,
    ):
        clock, ids = SystemClock(), SystemIds()
        name = config.name or socket.gethostname()
        # A reload repeats the command line, whose join token has usually expired by then.
        if join is not None and not (succession().is_reload and read_identity(environment) is not None):
            from node.trust.entering import enter_cluster

            await enter_cluster(config, join, environment, clock, ids, name)
        if restore is not None:
            from node.backup.restoring import restore_cluster

            await restore_cluster(config, restore, directory, environment, clock, ids, name)
        check_not_half_restored(environment)
        config = with_addresses(config)
        started = StartedTrust(config, environment, clock, ids, name)
        with FileLogStore.open(environment) as log:
            await Agent(config, directory, log, started, trio.Event() if told is None else told).run(task_status)
