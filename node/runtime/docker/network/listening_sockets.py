"""Read the TCP addresses on which a container listens, from its network namespace in `/proc`."""

import sys
from ipaddress import IPv6Address, ip_address
from operator import attrgetter
from pathlib import Path
from typing import Final

from orca.model.replicas.listener import Listener

LISTENERS_MAX: Final = 8
_LISTEN: Final = "0A"
_ENGINE_DNS: Final = "127.0.0.11"


def read_listeners(pid: int, container: str, proc: Path = Path("/proc")) -> tuple[Listener, ...] | None:
    """Return the listeners by port, or None if this host cannot see the container's process. Blocks."""
    directory = proc / str(pid)
    try:
        # The PID means another process if the engine runs in a VM or Orca in a container.
        if container not in (directory / "cgroup").read_text():
            return None
        files = [one for one in (directory / "net/tcp", directory / "net/tcp6") if one.name == "tcp" or one.exists()]
        sockets = [listener for file in files for listener in _listeners(file)]
    except OSError:
        return None
    # Several sockets may share an address. It has a backlog if any of them has one.
    found = {(listener.port, listener.host): listener for listener in sorted(sockets, key=attrgetter("has_backlog"))}
    return tuple(found[address] for address in sorted(found))[:LISTENERS_MAX]


def _listeners(table: Path) -> list[Listener]:
    found = []
    with table.open() as rows:
        next(rows, "")
        for row in rows:
            _, local, _, state, queues, *_ = row.split()
            if state != _LISTEN:
                break  # the kernel lists listening sockets first, and there may be many connections
            address, _, port = local.partition(":")
            if (host := _host(address)) != _ENGINE_DNS:
                waiting = int(queues.partition(":")[2], 16)
                found.append(Listener(host=host, port=int(port, 16), has_backlog=waiting > 0))
    return found


def _host(digits: str) -> str:
    """Decode an address that is printed as 32-bit words in the host's byte order."""
    words = (int(digits[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in range(0, len(digits), 8))
    address = ip_address(b"".join(words))
    return str(address.ipv4_mapped or address) if isinstance(address, IPv6Address) else str(address)
