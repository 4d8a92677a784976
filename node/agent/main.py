"""The node process: startup, signal handling and shutdown."""

import os
import resource
import signal
import socket
import sys
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import structlog
import trio

from consensus.founding import founding_write
from node.agent.agent import Agent
from node.agent.host_address import HostAddress
from node.agent.migrations import migrate
from node.agent.reload import finish_connections_in_child, reap_predecessors, reexec
from node.agent.systemd_notify import notifier
from node.cluster.pki.setup import StartupTrust
from node.cluster.witness_role import prepare_role
from node.core.clock.real_clock import SystemClock, SystemIds
from node.core.monitoring.logging import configure_logging
from node.proxy.transport.listening_sockets import close_unused_sockets
from node.proxy.transport.socket_handoff import socket_handoff
from node.store.data_directory import DataDirectory
from node.store.lmdb_environment import Environment
from node.store.node_identity import check_not_half_restored, read_identity
from node.store.raft_log_store import FileLogStore
from orca.client.node_discovery import default_data_dir
from orca.config import NodeConfig
from orca.model.access.join_token import JoinOptions
from orca.model.backups.views import RestoreOptions
from orca.model.services.views import NodeView

_log = structlog.get_logger("orca.node")
_ServeNode = Callable[..., Awaitable[None]]
CLOSE_UNCLAIMED_S: Final = 10.0
"""Delay before closing inherited listeners that no service has claimed; services claim theirs soon after startup."""


def run_node(
    config: NodeConfig,
    announce: Callable[[NodeView], None] = lambda _: None,
    join: JoinOptions | None = None,
    restore: RestoreOptions | None = None,
) -> None:
    """Run a node in this process until SIGTERM or Ctrl-C. `announce` receives its description once it is ready.

    The node drains its clients before it stops; a second signal skips that. On SIGUSR2 it drains and re-executes the
    installed program in the same process, keeping the ingress ports and their connections open. Under systemd it
    reports each of these states.

    `join` first joins a cluster; `restore` first restores one from a backup. Startup failures raise errors from
    `orca.errors`: a locked or corrupt data directory, a port in use, a rejected join or backup.
    """
    assert __debug__, "cannot run under python -O: the node relies on assertions to stop on inconsistent state"
    configure_logging(config.log_format)
    notifier().status("Starting")
    # While a thread computes a forecast or a snapshot, the event loop waits this long after each of its system calls.
    sys.setswitchinterval(0.0005)
    # Memory holds the cluster's keys, so a crash must not write a core dump.
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))
    # systemd and most shells default to 1,024 files: 500 clients would leave none for the Raft log and the mesh.
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    if socket_handoff().is_reload:
        reap_predecessors()
    serve = partial(serve_node, config, join=join, restore=restore)
    try:
        trio.run(_run_until_signalled, serve, announce, config.proxy.stop_timeout_s)
    except Exception as error:
        if not socket_handoff().has_successor:
            notifier().failed(error)
            raise
        _log.exception("failed to stop cleanly; reloading anyway")
    if socket_handoff().has_successor:
        reexec()


async def join_node(config: NodeConfig, join: JoinOptions) -> None:
    """Join the cluster and initialize the data directory of `config`, without starting the node."""
    from node.cluster.pki.join_client import join_cluster

    configure_logging(config.log_format)
    with _open_data_directory(config) as (directory, environment):
        name = config.name or socket.gethostname()
        if read_identity(environment) is None:
            prepare_role(config, directory.path, is_new=True)
        await join_cluster(config, join, environment, SystemClock(), SystemIds(), name)


async def restore_node(config: NodeConfig, restore: RestoreOptions) -> None:
    """Initialize the data directory of `config` from a backup, without starting the node."""
    from node.app_data.backups.restore import restore_cluster

    configure_logging(config.log_format)
    with _open_data_directory(config) as (directory, environment):
        name = config.name or socket.gethostname()
        await restore_cluster(config, restore, directory, environment, SystemClock(), SystemIds(), name)


async def _run_until_signalled(serve: _ServeNode, announce: Callable[[NodeView], None], drain_s: float) -> None:
    told = trio.Event()
    async with trio.open_nursery() as nursery:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGUSR2) as signals:
            started = trio.Event()
            nursery.start_soon(_serve, partial(serve, told=told), nursery.cancel_scope, announce, started)
            nursery.start_soon(_close_unclaimed_listeners, started)
            # `orca leave` sets `told` too. The first signal after it must not cut the host's cleanup short.
            received = 0
            async for number in signals:
                received += 1
                heir = number == signal.SIGUSR2
                socket_handoff().has_successor = heir
                told.set()
                (notifier().reloading if heir else notifier().stopping)(drain_s)
                _log.info(
                    "reloading" if heir else "shutting down; containers keep running",
                    signal=signal.Signals(number).name,
                )
                if received > 1 or not started.is_set():
                    break
            nursery.cancel_scope.cancel()


async def _close_unclaimed_listeners(started: trio.Event) -> None:
    await started.wait()
    await trio.sleep(CLOSE_UNCLAIMED_S)
    close_unused_sockets()


async def _serve(
    serve: _ServeNode, scope: trio.CancelScope, announce: Callable[[NodeView], None], started: trio.Event
) -> None:
    try:
        async with trio.open_nursery() as nursery:
            view = await nursery.start(partial(serve, proxy_nursery=nursery))
            announce(view)
            started.set()
            notifier().ready(f"Running as node {view.facts.name}")
    finally:
        scope.cancel()


def data_dir_of(config: NodeConfig) -> Path:
    """Return the data directory of a node with `config`."""
    return Path(config.data_dir).absolute() if config.data_dir else default_data_dir(os.environ)


@contextmanager
def _open_data_directory(config: NodeConfig) -> Iterator[tuple[DataDirectory, Environment]]:
    """Lock the data directory, open its store, and bring both into today's format."""
    with (
        DataDirectory.open(data_dir_of(config)) as directory,
        Environment.open(directory, map_bytes_max=config.store.map_bytes_max) as environment,
    ):
        migrate(directory, environment, config, SystemClock())
        yield directory, environment


async def serve_node(
    config: NodeConfig,
    *,
    join: JoinOptions | None = None,
    restore: RestoreOptions | None = None,
    told: trio.Event | None = None,
    proxy_nursery: trio.Nursery | None = None,
    task_status: trio.TaskStatus[NodeView] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run a node until it is cancelled, or until `told` is set and it has shut down.

    Reports its description through `task_status` once it is ready. `join` first joins a cluster; `restore` first
    restores one from a backup. A reload needs `proxy_nursery`, in which the proxy outlives the rest of the node; it is
    cancelled at the end.
    """
    with _open_data_directory(config) as (directory, environment):
        clock, ids = SystemClock(), SystemIds()
        name = config.name or socket.gethostname()
        config = prepare_role(config, directory.path, is_new=read_identity(environment) is None)
        # A reload repeats the command line, whose join token has usually expired by then.
        if join is not None and not (socket_handoff().is_reload and read_identity(environment) is not None):
            from node.cluster.pki.join_client import join_cluster

            await join_cluster(config, join, environment, clock, ids, name)
        if restore is not None:
            from node.app_data.backups.restore import restore_cluster

            await restore_cluster(config, restore, directory, environment, clock, ids, name)
        check_not_half_restored(environment)
        address = HostAddress(config, environment)
        started = StartupTrust(address.config, environment, clock, ids, name)
        with FileLogStore.open(environment) as log:
            if started.kept.founding() is not None and not log.load().last_index:
                log.write(founding_write([started.identity.node]))
            agent = Agent(address, directory, log, started, trio.Event() if told is None else told)
            await agent.run(task_status, proxy_nursery)
    if proxy_nursery is not None:
        await finish_connections_in_child(agent.proxy, config.proxy.reload_timeout_s)
        proxy_nursery.cancel_scope.cancel()
