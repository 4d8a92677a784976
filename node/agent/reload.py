"""Let open ingress connections finish while the daemon re-executes itself.

The new daemon must keep the process ID, which systemd tracks, and the state of a TLS connection cannot be passed on. So
the old daemon stops everything but its proxy, releases the data directory and forks. The parent re-executes, and the
child serves the remaining connections.
"""

import math
import os
import signal
import threading
from contextlib import suppress
from typing import Final, NoReturn

import psutil
import structlog
import trio

from node.agent.systemd_notify import notifier
from node.proxy.server import ProxyServer
from node.proxy.transport.socket_handoff import socket_handoff

_log = structlog.get_logger("orca.node")
_EXIT_S: Final = 10


def reexec() -> NoReturn:
    """Replace this daemon with the installed program, which inherits its listeners and its link to systemd."""
    notifier().pass_on()
    socket_handoff().reexec()


async def finish_connections_in_child(proxy: ProxyServer, timeout_s: float) -> None:
    """Fork if a reload would close connections. Only the child then returns, after at most `timeout_s`."""
    handoff = socket_handoff()
    if not (handoff.has_successor and timeout_s and proxy.is_busy):
        return
    try:
        child = os.fork()
    except OSError as error:
        _log.warning("cannot keep connections open during the reload", reason=error.strerror)
        return
    if child:
        reexec()  # at once: the two processes share one epoll instance
    handoff.give_up()
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)
    signal.alarm(math.ceil(timeout_s) + _EXIT_S)  # in case it waits for a thread, which a fork does not copy
    _log.info("finishing open connections in a child process", pid=os.getpid(), timeout_s=timeout_s)
    with trio.move_on_after(timeout_s) as scope:
        await proxy.wait_finished()
    if scope.cancelled_caught:
        _log.warning("closing connections that outlasted proxy.reload_timeout_s")


def reap_predecessors() -> None:
    """Wait in the background for the children of the previous daemon, so that they do not become zombies."""

    def reap(pid: int) -> None:
        with suppress(ChildProcessError):
            os.waitpid(pid, 0)

    for child in psutil.Process().children():
        threading.Thread(target=reap, args=(child.pid,), name="reaper", daemon=True).start()
