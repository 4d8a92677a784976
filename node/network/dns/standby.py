"""The DNS server while the daemon is down or hangs: `python -m node.network.dns.standby SNAPSHOT UDP TCP CONTROL`.

The last three arguments are descriptors. A daemon of the previous release starts this module after an upgrade, so its
path and arguments must stay as they are. Standard input carries the daemon's heartbeats, or is /dev/null.
"""

import enum
import os
import socket
import stat
import sys
from pathlib import Path
from typing import Final

import trio

from node.network.dns.fallback_launcher import DAEMON_RESUMED
from node.network.dns.port_redirect import PortRedirect
from node.network.dns.server import DnsServer
from node.network.dns.snapshot import DnsSnapshot
from node.network.dns.snapshot_file import has_running_container, load_snapshot
from node.network.dns.sockets import DnsSockets

CHECK_S: Final = 1.0


class _Ending(enum.Enum):
    RESUMED = enum.auto()
    HANDED_OVER = enum.auto()
    UNNEEDED = enum.auto()


async def stand_by(path: Path, sockets: DnsSockets) -> int:
    """Serve until a daemon resumes or takes over, the node's containers have stopped or the snapshot is deleted.

    Returns the exit code.
    """
    address = sockets.udp.getsockname()[0]
    snapshot = load_snapshot(path)
    if snapshot is not None:
        ending = await _serve(path, snapshot, sockets)
    else:
        ending = _Ending.RESUMED if await _daemon_resumes() else _Ending.UNNEEDED
    if ending is _Ending.UNNEEDED:
        await PortRedirect(address).uninstall()  # while the sockets are open, no daemon can install it
    return DAEMON_RESUMED if ending is _Ending.RESUMED else 0


async def _serve(path: Path, snapshot: DnsSnapshot, sockets: DnsSockets) -> _Ending:
    server, ending = DnsServer(sockets, lambda: snapshot), _Ending.RESUMED
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve)
        if not await _daemon_resumes():
            with trio.CancelScope() as waiting:
                nursery.start_soon(_cancel_when_unneeded, path, snapshot, waiting)
                await sockets.hand_over()
            ending = _Ending.UNNEEDED if waiting.cancelled_caught else _Ending.HANDED_OVER
        await server.finish()
        nursery.cancel_scope.cancel()
    return ending


async def _daemon_resumes() -> bool:
    """Wait until the daemon sends something, which is left for the shell to read, or has exited."""
    if not stat.S_ISSOCK(os.fstat(0).st_mode):
        return False
    with socket.socket(fileno=os.dup(0)) as lifeline:
        await trio.lowlevel.wait_readable(lifeline)
        return bool(lifeline.recv(1, socket.MSG_PEEK))


async def _cancel_when_unneeded(path: Path, snapshot: DnsSnapshot, scope: trio.CancelScope) -> None:
    while not scope.cancel_called:
        await trio.sleep(CHECK_S)
        if not (await trio.Path(path).exists() and has_running_container(snapshot)):
            scope.cancel()


if __name__ == "__main__":
    sys.exit(trio.run(stand_by, Path(sys.argv[1]), DnsSockets.from_descriptors(map(int, sys.argv[2:]))))
