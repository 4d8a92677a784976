"""Find and kill the processes of containers without the engine, which may be down or consider them stopped."""

import os
import re
import signal
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import trio

from orca.model.ids import AllocationId, NodeId, ServiceId

_TIMEOUT_S: Final = 10.0
_POLL_S: Final = 0.1
_CONTAINER_ID: Final = re.compile(r"\b[0-9a-f]{64}\b")


class LiveContainer(NamedTuple):
    """The container of a replica that has processes."""

    id: str
    allocation: AllocationId
    service: ServiceId


def find_live_containers(node: NodeId, known: Mapping[str, LiveContainer]) -> list[LiveContainer]:
    """Return the containers of `node` that have processes. Blocks.

    A daemon that has never reached its engine has no `known` containers. It goes by the environment of their processes.
    """
    # If Orca itself runs in a container, that one's ID is in every path.
    own_ids = _CONTAINER_ID.findall(Path("/proc/self/cgroup").read_text())
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, KeyError):  # it has ended, or is no replica
            ids = _CONTAINER_ID.findall((process / "cgroup").read_text(errors="replace"))
            container = next((candidate for candidate in ids if candidate not in own_ids), None)
            if container is None or container in found or _is_zombie(process):
                continue
            if known:
                found[container] = known[container]
                continue

            entries = (process / "environ").read_text(errors="replace").split("\0")
            variables = dict(entry.split("=", 1) for entry in entries if "=" in entry)
            if variables["ORCA_NODE"] == node:
                allocation = AllocationId(variables["ORCA_ALLOCATION"])
                found[container] = LiveContainer(container, allocation, ServiceId(variables["ORCA_SERVICE"]))
    return list(found.values())


async def kill_leftover_processes(container: str) -> bool:
    """Return whether no process of the container with this full ID is left."""
    with trio.move_on_after(_TIMEOUT_S):
        while await trio.to_thread.run_sync(_kill, container):  # noqa: ASYNC110 - they are not our children
            await trio.sleep(_POLL_S)
        return True
    return False


def _kill(container: str) -> bool:
    """Return whether there were any. A container's control group is named after it."""
    has_found = False
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or only root may kill it
            if container in (process / "cgroup").read_text(errors="replace") and not _is_zombie(process):
                has_found = True
                os.kill(int(process.name), signal.SIGKILL)
    return has_found


def _is_zombie(process: Path) -> bool:
    return b"\nState:\tZ" in (process / "status").read_bytes()
