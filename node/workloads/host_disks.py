"""Publish whether replicas can write to this host's own disks.

A container's temporary files and logs are there, so its requests fail even while its volumes have room in the pool.
"""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import trio

from node.cluster.fact_publisher import LocalNode
from node.core.state.sick_nodes import DISK_CHECK_S
from node.runtime.docker.runtime import DockerRuntime

FULL_BYTES: Final = 16 * 2**20
FULL_INODES: Final = 64
RECOVERY_FACTOR: Final = 8
"""A full disk must regain this many times its limit, because removing the replicas that have left frees a little."""


async def watch_host_disks(node: LocalNode, data_path: Path, docker: DockerRuntime) -> None:
    """Keep the node's `disk_problem` current until cancelled."""
    while True:
        await trio.sleep(DISK_CHECK_S)
        factor = RECOVERY_FACTOR if node.facts.disk_problem else 1
        paths = (str(data_path), *docker.storage_directories())
        problem = await trio.to_thread.run_sync(disk_problem, paths, factor, abandon_on_cancel=True)
        if problem != node.facts.disk_problem:
            node.update(disk_problem=problem)


def disk_problem(paths: Iterable[str], factor: int) -> str:
    """Return why one of the disks with these paths takes no new file, if it has less than `factor` limits. Blocks."""
    for path in paths:
        try:
            disk = os.statvfs(path)
        except OSError:
            continue  # the engine may be on another host

        # Most servers do not run as root, so the blocks that are reserved for root do not count.
        full_blocks = min(FULL_BYTES // disk.f_frsize, disk.f_blocks // 100)
        if disk.f_bavail < factor * full_blocks:
            return f"the disk holding {path} is full"
        if disk.f_favail < factor * min(FULL_INODES, disk.f_files // 100):
            return f"the disk holding {path} has no free inodes"
    return ""
