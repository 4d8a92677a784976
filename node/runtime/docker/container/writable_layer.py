"""Find the directory in which an overlay keeps everything that a container has changed in its image.

The engine's API can list those changes only by walking the whole image, and cannot apply a deletion. The directory can
be moved to another container of the same image, while neither of them runs.
"""

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Protocol

import trio

from node.runtime.docker.engine.connection import Engine, deadline
from orca.model.ids import AllocationId

_MOUNT_S: Final = 5.0
_POLL_S: Final = 0.005


class LayerKeeper(Protocol):
    """Passes the layers of containers on to their successors."""

    async def before_start(self, allocation: AllocationId) -> None:
        """Called before every start of a container."""
        ...

    async def before_removal(self, allocation: AllocationId) -> None:
        """Called before every removal. An OrcaError prevents that."""
        ...


async def find_layer(engine: Engine, container: Mapping[str, Any], data_root: str) -> Path | None:
    """Return the layer of an inspected container; None if it has none, or if this process cannot reach it.

    Raises DockerApiError or RuntimeUnavailableError.
    """
    # The engine may run in a VM, or on another host.
    if os.geteuid() or not await trio.Path(data_root, "containers", container["Id"]).is_dir():
        return None
    if container["Driver"] != "overlayfs":
        directory = ((container.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
        return Path(directory) if directory else None

    # With containerd's image store, only the mount names the directory.
    if pid := container["State"].get("Pid"):
        return await _upper_directory(f"/proc/{pid}/mountinfo", "/")
    if container["HostConfig"].get("ReadonlyRootfs"):
        return None
    return await _mount_briefly(engine, container["Id"])


def image_layers(container: Mapping[str, Any]) -> list[str]:
    """Return the directories below a container's layer, topmost first; none if they are unknown. Blocks."""
    if container["Driver"] != "overlayfs":
        listed = ((container.get("GraphDriver") or {}).get("Data") or {}).get("LowerDir") or ""
    else:
        try:
            mounts = Path(f"/proc/{container['State'].get('Pid')}/mountinfo").read_bytes()
        except OSError:  # it does not run
            return []
        listed = _overlay_option(mounts, "/", "lowerdir")
    # An engine may shorten a long list to paths from a directory that the mount does not name.
    return listed.split(":") if listed.startswith("/") else []


async def _mount_briefly(engine: Engine, container: str) -> Path | None:
    """Begin an export, for the duration of which the engine mounts the container's own file system.

    Its other calls for files also mount the volumes, and fail if one is missing, as a secret is after a reboot.
    """
    layer = None
    target = engine.target(f"/containers/{container}/export")
    with trio.move_on_after(_MOUNT_S):
        # An unread export keeps the mount, unless all of it fits into the socket's buffer.
        while layer is None:
            async with engine.exchange("GET", target):
                layer = await _upper_directory("/proc/self/mountinfo", container)

    # A start before the engine has unmounted it would go on with the present directory, although that may be replaced.
    with deadline(_MOUNT_S, f"Docker did not unmount container {container[:12]}"):
        while await _upper_directory("/proc/self/mountinfo", container):  # noqa: ASYNC110 - brief
            await trio.sleep(_POLL_S)
    return layer


async def _upper_directory(mountinfo: str, mount_point_end: str) -> Path | None:
    try:
        mounts = await trio.Path(mountinfo).read_bytes()
    except OSError:  # the process has just exited
        return None
    directory = _overlay_option(mounts, mount_point_end, "upperdir")
    return Path(directory) if directory else None


def _overlay_option(mounts: bytes, mount_point_end: str, name: str) -> str:
    """Return an option of the overlay whose mount point ends in that way, or an empty string."""
    end = re.escape(os.fsencode(mount_point_end))
    pattern = rb"^(?:\S+ ){4}\S*" + end + rb" .* - overlay .*\b" + name.encode() + rb"=([^,\s]+)"
    found = re.search(pattern, mounts, re.MULTILINE)
    return "" if found is None else os.fsdecode(found[1])
