"""The DNS server while the daemon is down: `python -m node.network.dns.standby SNAPSHOT UDP TCP CONTROL`.

The last three arguments are descriptors. A daemon of the previous release starts this module after an upgrade, so its
path and arguments must stay as they are.
"""

import sys
from pathlib import Path
from typing import Final

import trio

from node.network.dns.port_redirect import PortRedirect
from node.network.dns.server import DnsServer
from node.network.dns.snapshot import Snapshot
from node.network.dns.snapshot_file import has_running_container, load_snapshot
from node.network.dns.sockets import DnsSockets

CHECK_S: Final = 1.0


async def stand_by(path: Path, sockets: DnsSockets) -> None:
    """Serve until a daemon takes over, the node's containers have stopped or the snapshot is deleted."""
    address = sockets.udp.getsockname()[0]
    snapshot = load_snapshot(path)
    if snapshot is not None and await _serve(path, snapshot, sockets):
        return
    await PortRedirect(address).uninstall()  # while the sockets are open, no daemon can install it


async def _serve(path: Path, snapshot: Snapshot, sockets: DnsSockets) -> bool:
    """Return whether a daemon took over."""
    server = DnsServer(sockets, lambda: snapshot)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(server.serve)
        with trio.CancelScope() as waiting:
            nursery.start_soon(_cancel_when_unneeded, path, snapshot, waiting)
            await sockets.hand_over()
        await server.finish()
        nursery.cancel_scope.cancel()
    return not waiting.cancelled_caught


async def _cancel_when_unneeded(path: Path, snapshot: Snapshot, scope: trio.CancelScope) -> None:
    while not scope.cancel_called:
        await trio.sleep(CHECK_S)
        if not (await trio.Path(path).exists() and has_running_container(snapshot)):
            scope.cancel()


if __name__ == "__main__":
    trio.run(stand_by, Path(sys.argv[1]), DnsSockets.from_descriptors(map(int, sys.argv[2:])))
