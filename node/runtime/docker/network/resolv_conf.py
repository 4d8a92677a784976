"""Give a container a resolv.conf of its own, so that bare names resolve for clients that ignore the search list.

Other clients need `ndots`, or Docker would resolve local names itself, to container addresses. But once Docker knows of
that option it passes on no bare name. So the option is only in this file, which is mounted over Docker's.

On internal networks, such as those of a preview, Debian 12's Docker passes on no name at all. There, the file lists
this node after Docker, so that a client can reach the services on other hosts.

Newer engines give such a container no gateway, and it gets its route to this node a moment after its start. A lookup
in that moment would fail at once. So the last server is an unused address beside the container: the client waits for
that, and then tries the whole list again.
"""

import contextlib
from pathlib import Path
from typing import Any, Final

import structlog

from node.runtime.docker.errors import DockerApiError
from orca.model.ids import AllocationId

_log = structlog.get_logger("orca.docker")
TARGET: Final = "/etc/resolv.conf"
_EMBEDDED_RESOLVER: Final = "127.0.0.11"
_SELINUX: Final = Path("/sys/fs/selinux/enforce")


class ResolvConfFiles:
    """One file per container in `directory`; none if that is None. The methods block."""

    def __init__(self, directory: Path | None) -> None:
        self._directory = None if directory is None else directory.absolute()
        self._is_usable = not _SELINUX.exists()  # the file would lack the container's label

    def mount(self, allocation: AllocationId, host: dict[str, Any], *, silent_server: str = "") -> None:
        """Move `ndots` from the host configuration `host` to a mounted file, unless that is impossible.

        Only a container on internal networks has a `silent_server`.
        """
        options = host.get("DnsOptions", ())
        next_servers = (*host["Dns"][:1], silent_server) if silent_server and host.get("Dns") else ()
        if not (options or next_servers):
            return
        binds = (one.split(":")[1] for one in host.get("Binds", ()))
        targets = {*(one["Target"] for one in host["Mounts"]), *binds, *host.get("Tmpfs", ())}
        if self._directory is None or not self._is_usable or targets & {TARGET, "/etc"}:
            return
        path = self._directory / allocation
        lines = [f"nameserver {server}" for server in (_EMBEDDED_RESOLVER, *next_servers)]
        if domains := host.get("DnsSearch"):
            lines.insert(0, f"search {' '.join(domains)}")
        if options:
            lines.append(f"options {' '.join(options)}")
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            path.write_text("\n".join(lines) + "\n")
            path.chmod(0o644)
        except OSError as error:
            _log.warning("cannot write a container's resolv.conf; using Docker's", reason=str(error))
            return
        is_read_only = bool(host.get("ReadonlyRootfs"))
        host["Mounts"].append({"Type": "bind", "Source": str(path), "Target": TARGET, "ReadOnly": is_read_only})
        host["DnsOptions"] = [one for one in options if not one.startswith("ndots:")]

    def caused(self, allocation: AllocationId, refusal: DockerApiError) -> bool:
        """Return whether the engine failed on the file. If it cannot reach one that exists, none is used again."""
        if self._directory is None or f"/{self._directory.name}/{allocation}" not in refusal.message:
            return False
        if (self._directory / allocation).exists():
            _log.warning("Docker cannot mount from the data directory; using its resolv.conf", reason=refusal.message)
            self._is_usable = False
        return True

    def remove(self, allocation: AllocationId) -> None:
        """Delete the file of a removed container."""
        if self._directory is not None:
            with contextlib.suppress(OSError):
                (self._directory / allocation).unlink()
