"""How many clients one process of the proxy serves at once on this host."""

import os
import resource
from pathlib import Path
from typing import Final

from node.proxy.limits import CLIENTS_MIN

CLIENT_BYTES: Final = 128 * 1024
"""A WebSocket over TLS after messages of 20 kB, with the kernel's part. An idle connection takes a third of that."""
SHARE_OF_MEMORY: Final = 1 / 4
"""The rest is for the replicas."""
_SPARE_FILES_MIN: Final = 256
_TRACKED_MAX_PATH: Final = Path("/proc/sys/net/netfilter/nf_conntrack_max")


def clients_max(*, memory_bytes: int, files_max: int, tracked_max: int, processes: int = 1) -> int:
    """Return the clients for each of `processes`. `tracked_max` is the size of the kernel's connection table, or 0."""
    on_host = int(memory_bytes * SHARE_OF_MEMORY) // CLIENT_BYTES
    if tracked_max:
        # A client takes two entries. Half of the table stays free, because a full one drops the whole host's packets.
        on_host = min(on_host, tracked_max // 4)
    by_host = max(CLIENTS_MIN, on_host // processes)

    # A client takes two descriptors, and the Raft log and the mesh must never run out of them.
    spare_files = max(_SPARE_FILES_MIN, files_max // 10)
    by_files = max(1, (files_max - spare_files) // 2)
    return min(by_host, by_files)


def clients_max_here(processes: int = 1) -> int:
    """Return `clients_max` for this host and this process's limit of open files."""
    try:
        tracked_max = int(_TRACKED_MAX_PATH.read_text(encoding="ascii"))
    except OSError:
        tracked_max = 0  # the kernel tracks no connections
    return clients_max(
        memory_bytes=os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        files_max=resource.getrlimit(resource.RLIMIT_NOFILE)[0],
        tracked_max=tracked_max,
        processes=processes,
    )
