"""Measure the file systems behind a container's mounts."""

import shutil
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio

from orca.model.monitoring.views import MountSpace

_THREADS: Final = trio.CapacityLimiter(4)
"""A hung file system keeps each thread that measures it, and must not take those that the rest of the node needs."""


async def read_mount_space(container: Mapping[str, Any], targets: Collection[str]) -> tuple[MountSpace, ...]:
    """Return the space at those `targets` of an inspected container that this host can see."""
    return await trio.to_thread.run_sync(_measure, container, targets, abandon_on_cancel=True, limiter=_THREADS)


def _measure(container: Mapping[str, Any], targets: Collection[str]) -> tuple[MountSpace, ...]:
    paths = {mount["Destination"]: mount.get("Source") for mount in container.get("Mounts") or ()}

    # A tmpfs exists only inside a running container. The PID means another process if the engine runs in a VM.
    process = Path("/proc", str(container["State"].get("Pid")))
    with suppress(OSError):
        if container["Id"] in (process / "cgroup").read_text():
            paths = {target: f"{process}/root{target}" for target in targets}

    found = []
    for target in targets:
        if path := paths.get(target):
            with suppress(OSError):
                usage = shutil.disk_usage(path)
                found.append(MountSpace(target=target, size_bytes=usage.total, free_bytes=usage.free))
    return tuple(found)
