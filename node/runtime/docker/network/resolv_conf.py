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
_MOST_ATTEMPTS: Final = "attempts:5"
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
        options = list(host.get("DnsOptions", ()))
        if not options or self._directory is None or not self._may_mount(host):
            return
        next_servers = (host["Dns"][0], silent_server) if silent_server else ()
        path = self._directory / allocation
        lines = [f"nameserver {server}" for server in (_EMBEDDED_RESOLVER, *next_servers)]
        if domains := host.get("DnsSearch"):
            lines.insert(0, f"search {' '.join(domains)}")
        # A client that runs out of attempts goes on to the bare name. The service's own options come later, and win.
        patience = [_MOST_ATTEMPTS] if silent_server else []
        lines.append(f"options {' '.join((*patience, *options))}")
        try:
            self._directory.mkdir(mode=0o700, exist_ok=True)
            path.write_text("\n".join(lines) + "\n")
            path.chmod(0o644)
        except OSError as error:
            _log.warning("cannot write a container's resolv.conf; using Docker's", reason=str(error))
            return
        _add_mount(host, path)
        host["DnsOptions"] = [option for option in options if not option.startswith("ndots:")]

    def share(self, owner: AllocationId, host: dict[str, Any]) -> None:
        """Mount the file of `owner`, if it has one, in a container that joins its network. Docker shares its own."""
        if self._directory is not None and self._may_mount(host) and (self._directory / owner).exists():
            _add_mount(host, self._directory / owner)

    def _may_mount(self, host: dict[str, Any]) -> bool:
        binds = (bind.split(":")[1] for bind in host.get("Binds", ()))
        targets = {*(mount["Target"] for mount in host["Mounts"]), *binds, *host.get("Tmpfs", ())}
        return self._is_usable and not targets & {TARGET, "/etc"}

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


def _add_mount(host: dict[str, Any], path: Path) -> None:
    is_read_only = bool(host.get("ReadonlyRootfs"))
    host["Mounts"].append({"Type": "bind", "Source": str(path), "Target": TARGET, "ReadOnly": is_read_only})
