"""Find the node that a command should connect to."""

import os
import stat
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final
from urllib.parse import urlsplit

import msgspec

from orca.client.ssh import DEFAULT_PORT, DEFAULT_SOCKET, SshDestination, parse_destination
from orca.errors import InvalidRequestError

if TYPE_CHECKING:
    from orca.http.connectors_and_listeners import Connect

SOCKET_NAME: Final = "api.sock"


class NodeAddress(msgspec.Struct, frozen=True, kw_only=True):
    """Address of a node's API: `socket_path` if set, else `host` and `port`.

    With `ssh`, the socket is on that host. `label` is the display name for a node that is not reached by address.
    """

    host: str = ""
    port: int = 0
    socket_path: str = ""
    is_tls: bool = False
    label: str = ""
    ssh: SshDestination | None = None

    @property
    def authority(self) -> str:
        """Value of the `Host` header."""
        if self.socket_path or not self.host:
            return "localhost"
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    def connector(self) -> Connect:
        """Return a trio connector for this address."""
        from orca.http.connectors_and_listeners import tcp_connector, unix_connector

        if self.ssh is not None:
            from orca.client.ssh_connector import ssh_connector

            return ssh_connector(self.ssh, self.socket_path)
        if self.is_tls:
            from orca.client.sticky_connector import sticky_connector

            return sticky_connector(self.host, self.port)
        return unix_connector(self.socket_path) if self.socket_path else tcp_connector(self.host, self.port)

    def __str__(self) -> str:
        if self.label:
            return self.label
        if self.ssh is not None:
            return self.ssh.url + ("" if self.socket_path == DEFAULT_SOCKET else self.socket_path)
        scheme = "https" if self.is_tls else "http"
        return f"unix:{self.socket_path}" if self.socket_path else f"{scheme}://{self.authority}"


def parse_address(text: str) -> NodeAddress:
    """Parse `[http[s]://]host[:port]`, `[v6]:port`, `unix:/path` or `ssh://[user@]host[:port][/path]`.

    The default port is 6880. Raises `InvalidRequestError`.
    """
    if text.startswith("ssh://"):
        destination, _, path = text.removeprefix("ssh://").partition("/")
        if not path.isprintable():
            raise _bad(text, "the socket path contains an unprintable character")
        return NodeAddress(ssh=parse_destination(destination), socket_path=f"/{path}" if path else DEFAULT_SOCKET)
    if text.startswith("unix:"):
        path = text.removeprefix("unix:")
        if path.startswith("//"):
            path = path.removeprefix("//")
        if not path.startswith("/") or "\0" in path:
            raise _bad(text, "a Unix socket path must be absolute")
        return NodeAddress(socket_path=path)
    if "://" in text and not text.startswith(("http://", "https://")):
        raise _bad(text, "only ssh://, http://, https:// and unix: are supported")
    try:
        parts = urlsplit(text if "://" in text else f"http://{text}")
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise _bad(text, str(error)) from error
    if not host or parts.path not in {"", "/"} or parts.query or parts.username is not None or host.split() != [host]:
        raise _bad(text, "expected only a host and a port")
    return NodeAddress(host=host, port=DEFAULT_PORT if port is None else port, is_tls=parts.scheme == "https")


def default_data_dir(environ: Mapping[str, str]) -> Path:
    """Return $ORCA_DATA_DIR, else `/var/lib/orca` for root, else `~/.local/share/orca`."""
    if named := environ.get("ORCA_DATA_DIR"):
        return Path(named).absolute()
    if os.geteuid() == 0:
        return Path(DEFAULT_SOCKET).parent
    return Path(environ.get("HOME") or Path.home()) / ".local" / "share" / "orca"


def discover_node(node: str | None, environ: Mapping[str, str]) -> NodeAddress:
    """Return the address in `node`, else $ORCA_NODE, else that of the local node.

    The local node is reached through the socket in the default data directory, or else at 127.0.0.1:6880. Raises
    `InvalidRequestError` for an invalid address.
    """
    if named := node or environ.get("ORCA_NODE"):
        return parse_address(named)
    path = default_data_dir(environ) / SOCKET_NAME
    try:
        if stat.S_ISSOCK(path.stat().st_mode):
            return NodeAddress(socket_path=str(path))
    except OSError:
        pass  # missing, or owned by another user: fall back to TCP
    return NodeAddress(host="127.0.0.1", port=DEFAULT_PORT)


def _bad(text: str, why: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"invalid node address {text!r}: {why}",
        hint="use ssh://user@host, host:port, http://host:port, https://host:port or unix:/path/api.sock",
    )
