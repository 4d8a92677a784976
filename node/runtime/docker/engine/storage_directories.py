"""Find the directories in which an engine keeps its data.

With containerd's image store, the default since Docker 29, the images and the containers' own files are under
containerd's root. Docker's `data-root` does not move that, so it is often on another disk, and Docker does not name it.
"""

import socket
import struct
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

_DEFAULT_ADDRESS: Final = "/run/containerd/containerd.sock"
"""Docker tells the address only since version 27."""
_DEFAULT_ROOT: Final = "/var/lib/containerd"
_DATABASE: Final = "io.containerd.metadata.v1.bolt/meta.db"
_CREDENTIALS: Final = struct.Struct("3i")


def storage_directories(information: Mapping[str, object]) -> tuple[str, ...]:
    """Return Docker's root, and containerd's if that has the images, given the engine's "SystemInfo". Blocks."""
    docker_root = str(information.get("DockerRootDir", ""))
    if "io.containerd" not in str(information.get("DriverStatus")):
        return (docker_root,) if docker_root else ()

    containerd = information.get("Containerd")
    address = containerd.get("Address") if isinstance(containerd, dict) else None
    root = _root_of(address or _DEFAULT_ADDRESS)
    if root is None and address in {None, _DEFAULT_ADDRESS}:
        root = _DEFAULT_ROOT  # only root may look at the process
    return (docker_root,) if root is None else (docker_root, root)


def _root_of(address: str) -> str | None:
    """Return the root of the containerd at `address`, if this process may see it.

    A flag, a configuration file or one that it imports may set the root. The open database shows which has won.
    """
    with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(1.0)
        connection.connect(address)
        pid, _, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with suppress(FileNotFoundError):  # it has been closed since
                path = descriptor.readlink()
                if path.match(_DATABASE):
                    return str(path.parents[1])
    return None
